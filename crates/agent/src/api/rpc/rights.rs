//! What each of HashiCorp's commands needs from a token. The match has no default, so a new command must be added.

use serfdom_client::message::{DoctorResponse, JoinResponse, KeyResponse};
use serfdom_client::{Command, Request, reply, reply_with};

use crate::api::access::Access;
use crate::model::tokens::{Need, Refusal, Right};

pub(super) fn check_command(access: &Access, request: &Request) -> Result<(), Refusal> {
    match request {
        Request::Handshake(_)
        | Request::Auth(_)
        | Request::Members
        | Request::GetCoordinate(_)
        | Request::Stats
        | Request::Stop(_) => access.require(Need::AnyToken),
        // Every token reads members and their history. A call checks the right of its operation.
        Request::MembersFiltered(_) => Ok(()),

        Request::Event(event) => {
            access.require_write("event", Need::Name(Right::Event, &event.name.to_string()))
        }
        Request::Query(query) => {
            access.require_write("query", Need::Name(Right::Query, &query.name.to_string()))
        }

        Request::Tags(request) => {
            access.require_tags(request.tags.iter().flatten().map(|(key, value)| (key, value)))
        }

        Request::Join(_)
        | Request::Leave
        | Request::ForceLeave(_)
        | Request::Stream(_)
        | Request::Respond(_)
        | Request::Monitor(_)
        | Request::Doctor(_)
        | Request::InstallKey(_)
        | Request::UseKey(_)
        | Request::RemoveKey(_)
        | Request::ListKeys => access.require(Need::RpcAuth),
    }
}

/// Encodes the response to a refused command. Clients read the body of a command also after an error.
pub(super) fn refusal_response(seq: u64, command: Command, refusal: &Refusal) -> Vec<u8> {
    let error = refusal.to_string();
    match command {
        Command::Join => reply_with(seq, error, &JoinResponse::default()),
        Command::Doctor => reply_with(seq, error, &DoctorResponse::default()),
        Command::InstallKey | Command::UseKey | Command::RemoveKey | Command::ListKeys => {
            reply_with(seq, error, &KeyResponse::default())
        }
        _ => reply(seq, error),
    }
}
