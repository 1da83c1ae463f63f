//! Sends one call, and decodes its result.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom::text::printable;

use super::wire::UNKNOWN_CALL;
use crate::Client;

/// Why a call has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The agent is one of HashiCorp's Serf, or a version of Serfdom without this call.
    #[error(
        "the agent does not support services or the key-value store; upgrade it to this version of Serfdom"
    )]
    Unsupported,
    /// The agent has rejected the call, or the connection has failed.
    #[error(transparent)]
    Client(#[from] crate::Error),
    /// The response has an unexpected form.
    #[error("the response of the agent is malformed: {0}")]
    Malformed(String),
}

/// The kind of an agent's error, recognized from its text. Only the kinds that callers act on are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// The agent lacks the command, the call or a part of its request, and has executed nothing.
    TooOld,
    /// The token is missing or wrong.
    BadToken,
    /// The token or the agent's role lacks the right.
    Denied,
    /// The query exceeds the agent's limit.
    TooLong,
}

impl Refusal {
    /// Recognizes an error by its text, which may have a prefix, as in
    /// `Error querying agent: Permission denied`.
    pub fn of(text: &str) -> Option<Self> {
        let phrases = [
            (UNKNOWN_CALL, Self::TooOld),
            ("Unsupported command", Self::TooOld),
            ("invalid request: unknown variant", Self::TooOld),
            ("Authentication required", Self::BadToken),
            ("Invalid authentication token", Self::BadToken),
            ("Permission denied", Self::Denied),
            ("query exceeds limit", Self::TooLong),
        ];
        let has = |phrase: &str| text.starts_with(phrase) || text.contains(&format!(": {phrase}"));
        phrases.into_iter().find(|(phrase, _)| has(phrase)).map(|(_, refusal)| refusal)
    }

    /// Like [`Self::of`], for the error of a request. `None` unless the error comes from the agent.
    pub fn of_error(error: &crate::Error) -> Option<Self> {
        if let crate::Error::Agent(text) = error { Self::of(&text.to_string()) } else { None }
    }
}

impl CallError {
    /// Whether the agent is an earlier version of Serfdom, and has not executed the call.
    #[doc(hidden)]
    pub fn is_unknown_call(&self) -> bool {
        matches!(self, Self::Client(error) if Refusal::of_error(error) == Some(Refusal::TooOld))
    }

    /// Like [`Self::is_unknown_call`], but also for an agent without any calls.
    #[doc(hidden)]
    pub fn is_too_old(&self) -> bool {
        matches!(self, Self::Unsupported) || self.is_unknown_call()
    }
}

/// Turns the error of an agent that [is too old](CallError::is_too_old) into `Ok(None)`.
///
/// # Errors
///
/// Any other error of the call.
pub fn if_supported<T>(result: Result<T, CallError>) -> Result<Option<T>, CallError> {
    match result {
        Err(error) if error.is_too_old() => Ok(None),
        result => result.map(Some),
    }
}

/// Something that an agent does for a client. The agent's implementation says which right the client needs.
pub trait Operation: 'static {
    /// What the client passes.
    type Request: Send;
    /// What the client gets back.
    type Response: Send;
}

/// An operation that travels over RPC.
pub trait Call: Operation {
    /// The name of the call on the wire: a constant from [`name`](super::wire::name).
    const NAME: &'static str;
}

/// Declares operations as `pub Type(Request) -> Response = NAME;`. One without a name does not travel over RPC.
#[doc(hidden)]
#[macro_export]
macro_rules! operations {
    ($($(#[$doc:meta])* $visibility:vis $type:ident($request:ty) -> $response:ty $(= $name:ident)?;)*) => {$(
        $(#[$doc])*
        #[doc(hidden)]
        #[derive(Debug)]
        #[non_exhaustive]
        $visibility struct $type;

        impl $crate::remote::Operation for $type {
            type Request = $request;
            type Response = $response;
        }

        $(impl $crate::remote::Call for $type {
            const NAME: &'static str = $crate::remote::wire::name::$name;
        })?
    )*};
}

/// Like [`call`], but takes the name and the types from the operation `C`, so they match the agent's.
///
/// # Errors
///
/// Each variant of [`CallError`].
pub fn send<'a, C>(
    client: &'a Client,
    request: &'a C::Request,
) -> impl Future<Output = Result<C::Response, CallError>>
where
    C: Call<Request: Serialize, Response: DeserializeOwned>,
{
    call(client, C::NAME, request)
}

/// Sends a call, and waits for its result.
///
/// # Errors
///
/// Each variant of [`CallError`].
pub async fn call<T: DeserializeOwned>(
    client: &Client,
    name: &str,
    request: &impl Serialize,
) -> Result<T, CallError> {
    let body = serde_json::to_vec(request).expect("all keys are strings");
    let result = client.call_by_name(name, body).await?.ok_or(CallError::Unsupported)?;
    serde_json::from_slice(&result).map_err(|error| CallError::Malformed(printable(&error.to_string())))
}
