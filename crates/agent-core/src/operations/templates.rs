//! Serves the templates of `serf render`.

use std::sync::Arc;

use serfdom_client::operations;
use serfdom_config::tokens::{Need, Right};
use serfdom_templates::failures::Renderer;
use serfdom_templates::list_announcements;
use serfdom_templates::query::{Answer, Head, Needs, Query, Question};
use serfdom_templates::reporter::{ForgetTemplate, ReportTemplate};
use serfdom_templates::state_reader::{GetLocality, ListAnnouncements};
use tokio::task::spawn_blocking;

use super::entrance::{Caller, Execute};
use super::error::Outcome;
use crate::core::subscription::Subscription;
use crate::operations::access::Access;

operations! {
    pub BeginRendering((Arc<Subscription>, Needs)) -> Head;
    pub Ask((Arc<Subscription>, Question)) -> Result<Answer, String>;
    /// Returns the number of changes of reachability so far.
    pub AwaitChange(Arc<Subscription>) -> u64;
    pub NoteCommand(Arc<Subscription>) -> ();
}

impl Execute for BeginRendering {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, (subscription, needs): Self::Request) -> Outcome<Self::Response> {
        Ok(subscription.begin(&caller.core, needs).await?)
    }
}

impl Execute for Ask {
    fn authorize(access: &Access, (_, question): &Self::Request) -> Outcome<()> {
        let need = match question {
            Question::Rows { query: Query::Value { key }, .. } => Need::Name(Right::ReadValue, key),
            Question::Rows { query: Query::Values { prefix }, .. } => Need::Prefix(Right::ReadValue, prefix),
            Question::Rows { query: Query::Members | Query::Instances { .. }, .. } | Question::Count(_) => {
                Need::AnyToken
            }
        };
        Ok(access.require(need)?)
    }

    async fn execute(caller: Caller, (subscription, question): Self::Request) -> Outcome<Self::Response> {
        Ok(subscription.answer(&caller.core, question).await?)
    }
}

impl Execute for AwaitChange {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, subscription: Self::Request) -> Outcome<Self::Response> {
        Ok(subscription.changed(&caller.core).await?)
    }
}

impl Execute for ReportTemplate {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, report: Self::Request) -> Outcome<Self::Response> {
        let renderer = Renderer::Client { token: caller.token().map(str::to_owned) };
        let has_room = caller.core.template_failures().record(renderer, report);
        caller.core.store_renderers().await;
        Ok(has_room)
    }
}

impl Execute for ForgetTemplate {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, file: Self::Request) -> Outcome<Self::Response> {
        let was_expected = caller.core.template_failures().forget(caller.token(), &file);
        caller.core.store_renderers().await;
        Ok(was_expected)
    }
}

impl Execute for NoteCommand {
    /// A renderer needs no more than a token. At worst, the checks of this node take as long as `falls` says.
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(_: Caller, subscription: Self::Request) -> Outcome<Self::Response> {
        Ok(subscription.note_command().await?)
    }
}

impl Execute for ListAnnouncements {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        let catalog = caller.core.catalog().settled().await;
        // Copying the services of a large cluster would pause the node.
        Ok(spawn_blocking(move || list_announcements(&catalog)).await?)
    }
}

impl Execute for GetLocality {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        Ok(caller.core.catalog().locality())
    }
}
