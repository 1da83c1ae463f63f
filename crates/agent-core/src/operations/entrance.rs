//! The one way to run an operation.

use std::sync::Arc;

use serfdom_client::remote::Operation;
use serfdom_config::tokens::{Need, Token};

use super::error::Outcome;
use crate::core::Core;
use crate::core::local::handle::LocalNode;
use crate::history::CheckErrors;
use crate::operations::access::Access;

/// The agent's side of an operation.
pub trait Execute: Operation {
    /// Checks that the client has the right for this request. There is no default, so nobody can forget it.
    fn authorize(access: &Access, request: &Self::Request) -> Outcome<()>;

    fn execute(
        caller: Caller,
        request: Self::Request,
    ) -> impl Future<Output = Outcome<Self::Response>> + Send;
}

/// A client whose request is authorized. Only this module can create one.
pub struct Caller {
    pub(super) core: Arc<Core>,
    pub(super) errors: CheckErrors,
    /// Whether it may read the keys with the versions of services.
    pub(super) reads_plans: bool,
    token: Option<Arc<Token>>,
}

impl Access {
    /// Checks the right at once. The future does not borrow the connection, so a task can complete it.
    pub fn run<O: Execute>(
        &self,
        request: O::Request,
    ) -> impl Future<Output = Outcome<O::Response>> + Send + use<O> {
        let caller = O::authorize(self, &request).map(|()| self.caller());
        async { O::execute(caller?, request).await }
    }

    /// Like [`Self::run`], but a refusal returns at once, before the server reserves anything for the request.
    pub fn admit<O: Execute>(
        &self,
        request: O::Request,
    ) -> Outcome<impl Future<Output = Outcome<O::Response>> + Send + use<O>> {
        O::authorize(self, &request)?;
        Ok(O::execute(self.caller(), request))
    }

    fn caller(&self) -> Caller {
        Caller {
            core: self.core().clone(),
            errors: self.check_errors(),
            reads_plans: self.allows(Need::RpcAuth),
            token: self.token(),
        }
    }
}

impl Caller {
    /// The node for changes of services. It checks the right again, since an ID can pass to another service meanwhile.
    pub(super) fn local(&self) -> LocalNode {
        self.core.local().limited_to(self.token.clone())
    }

    /// The name of the token, unless the client has all rights.
    pub(super) fn token(&self) -> Option<&str> {
        self.token.as_ref().map(|token| token.name.as_str())
    }
}
