//! The rights of one connection.

use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};

use serfdom_config::guest::Guest;
use serfdom_config::tokens::{Need, Refusal, Right, Token};
use serfdom_discovery::definition::NODE_ID;
use serfdom_discovery::local::error::RegistryError;
use serfdom_discovery::local::state::TagChange;
use serfdom_discovery::node::Node;
use serfdom_support::text::logged_name;
use tokio::sync::watch;

use crate::core::Core;
use crate::history::{CheckErrors, Reader, ServiceAction};

/// Checks the requests of an admitted client, and records the writes of a token.
pub struct Access {
    core: Arc<Core>,
    /// `None` if the client has sent `rpc_auth`, or the agent requires no token.
    token: watch::Sender<Option<Arc<Token>>>,
    /// What limits the client of an agent that requires no token.
    guest: Mutex<Option<Guest>>,
}

impl Access {
    pub fn new(core: Arc<Core>) -> Self {
        Self { core, token: watch::Sender::new(None), guest: Mutex::default() }
    }

    /// Limits the requests that follow to the rights of a guest. `None` ends that.
    pub fn set_guest(&self, guest: Option<Guest>) {
        *self.guest.lock().unwrap_or_else(PoisonError::into_inner) = guest;
    }

    pub fn guest(&self) -> Option<Guest> {
        *self.guest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the token for the requests that follow. `None` grants all rights.
    pub fn set_token(&self, token: Option<Arc<Token>>) {
        if *self.token.borrow() != token {
            self.token.send_replace(token);
        }
    }

    /// Whether the client has one of `tokens`.
    pub fn is_limited(&self) -> bool {
        self.token.borrow().is_some()
    }

    fn token_name(&self) -> Option<String> {
        self.token.borrow().as_ref().map(|token| token.name.clone())
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    /// The output of commands may be secret, so a token or another host receives only what members announce.
    pub fn check_errors(&self) -> CheckErrors {
        if self.allows(Need::LocalGuest) { CheckErrors::Included } else { CheckErrors::Announced }
    }

    pub fn history_reader(&self) -> Reader {
        self.guest().map(Reader::Guest).or_else(|| self.token().map(Reader::Token)).unwrap_or(Reader::Admin)
    }

    /// Waits until a reload has removed or changed the client's token. The server then closes the connection.
    pub async fn revoked(&self) {
        let mut tokens = self.token.subscribe();
        loop {
            let current = tokens.borrow_and_update().clone();
            let Some(token) = current else {
                let _ = tokens.changed().await;
                continue;
            };

            tokio::select! {
                biased;
                _ = tokens.changed() => {}
                () = self.core.tokens().removed(&token) => {
                    log::info!(target: "agent", "closing a connection of a removed token: token={}", token.name);
                    return;
                }
            }
        }
    }

    pub fn require(&self, need: Need<'_>) -> Result<(), Refusal> {
        self.check(need).inspect_err(|refusal| self.core.tokens().refusals.log(refusal))
    }

    fn check(&self, need: Need<'_>) -> Result<(), Refusal> {
        match self.token() {
            Some(token) => token.check(need),
            None => self.guest().map_or(Ok(()), |guest| guest.check(need)),
        }
    }

    /// Like [`Self::require`], for a question that is no request of the client.
    pub(crate) fn allows(&self, need: Need<'_>) -> bool {
        self.check(need).is_ok()
    }

    /// Like [`Self::require`], and logs the name of the token. `action` is the word for the request in the log.
    pub(crate) fn require_write(&self, action: &str, need: Need<'_>) -> Result<(), Refusal> {
        self.require(need)?;

        if let Need::Name(_, name) | Need::Prefix(_, name) = need {
            self.log_write(action, name, 1);
        }
        Ok(())
    }

    /// For puts and deletions. One missing right refuses all of them. The log has their number and the first key.
    pub(crate) fn require_keys(&self, keys: &[&str]) -> Result<(), Refusal> {
        for key in keys {
            self.require(Need::Name(Right::Value, key))?;
        }

        if let Some(first) = keys.first() {
            self.log_write("write-value", first, keys.len());
        }
        Ok(())
    }

    /// No token changes tags, except that of a drain. Peers would omit those that the role of this node does not allow.
    pub(crate) fn require_tags(&self, change: &TagChange) -> Result<(), Refusal> {
        match change.drain_alone() {
            Some(is_drained) => self.require_member_drain(drain_action(is_drained), None)?,
            None => self.require(Need::Guest)?,
        }

        let Some(role) = self.core.own_role() else { return Ok(()) };
        Ok(change.set.iter().try_for_each(|(key, value)| role.require_tag(key.as_ref(), value.as_ref()))?)
    }

    /// A registration also needs the right for the service that it replaces.
    pub(crate) fn require_registration(&self, id: &str, name: &str) -> Result<(), Refusal> {
        self.require(Need::Name(Right::Service, name))?;
        if let Some(role) = self.core.own_role() {
            role.require(serfdom::trust::Right::Service, name.as_bytes())?;
        }
        if self.is_limited()
            && let Some(replaced) = self.service_name(id)
        {
            self.require(Need::Name(Right::Service, &replaced))?;
        }

        self.record_service_change(ServiceAction::Register, id);
        Ok(())
    }

    /// For a check that a client adds to the service with the ID `service`.
    pub(crate) fn require_check_id(&self, service: &str, id: &str) -> Result<(), Refusal> {
        let Some(token) = self.token() else { return Ok(()) };
        token.check_id_of_check(service, id).inspect_err(|refusal| self.core.tokens().refusals.log(refusal))
    }

    /// For a request that names a service of this node by its ID, such as the report of a check.
    pub(crate) fn require_service(&self, id: &str) -> Result<(), RegistryError> {
        if !self.is_limited() {
            return Ok(self.require(Need::AnyPattern(Right::Service))?);
        }

        let Some(name) = self.service_name(id) else {
            self.require(Need::AnyPattern(Right::Service))?;
            return Err(RegistryError::Unknown(id.to_owned()));
        };
        Ok(self.require(Need::Name(Right::Service, &name))?)
    }

    /// Like [`Self::require_service`], and records the name of the token.
    pub(crate) fn require_service_change(
        &self,
        action: ServiceAction,
        id: &str,
    ) -> Result<(), RegistryError> {
        self.require_service(id)?;
        self.record_service_change(action, id);
        Ok(())
    }

    /// Like [`Self::require_service`], for the service that has the check with this ID.
    /// No token changes a check of the node.
    pub(crate) fn require_check(&self, id: &str) -> Result<(), RegistryError> {
        if !self.is_limited() {
            return Ok(self.require(Need::AnyPattern(Right::Service))?);
        }

        match self.core.local().service_of_check(id)?.as_str() {
            NODE_ID => Ok(self.require(Need::RpcAuth)?),
            service => self.require_service(service),
        }
    }

    /// For the start or the end of the drain of a service of this node.
    pub(crate) fn require_service_drain(&self, id: &str, is_drained: bool) -> Result<(), RegistryError> {
        self.require_own_traffic(id)?;
        self.record_service_change(drain_action(is_drained), id);
        Ok(())
    }

    /// For the drain or the weight of a service of this node. Its application may change those, and so may an operator.
    pub(crate) fn require_own_traffic(&self, id: &str) -> Result<(), RegistryError> {
        let Some(token) = self.token() else { return self.require_service(id) };
        match token.check_drain(&self.core.name().to_string()) {
            Ok(()) => Ok(()),
            // A refusal names the right to drain, unless the token belongs to an application.
            Err(_) if self.allows(Need::AnyPattern(Right::Service)) => self.require_service(id),
            Err(refusal) => {
                self.core.tokens().refusals.log(&refusal);
                Err(refusal.into())
            }
        }
    }

    /// For a drain of a whole member, and for the drains and weights of another member's services. `None` is this node.
    pub(crate) fn require_member_drain(
        &self,
        action: impl Display,
        member: Option<&str>,
    ) -> Result<(), Refusal> {
        let Some(token) = self.token() else {
            // The drain of this node is a tag, which every guest can set.
            return self.require(if self.is_local(member) { Need::Guest } else { Need::RpcAuth });
        };
        let member = member.map_or_else(|| self.core.name().to_string(), str::to_owned);
        token.check_drain(&member).inspect_err(|refusal| self.core.tokens().refusals.log(refusal))?;

        self.log_write(format_args!("member-{action}"), &member, 1);
        Ok(())
    }

    /// Whether a request for this member concerns this node, as `None` does.
    pub(crate) fn is_local(&self, member: Option<&str>) -> bool {
        member.is_none_or(|member| member.as_bytes() == self.core.name().as_bytes())
    }

    /// `None` if the client has all rights, or is a guest.
    pub fn token(&self) -> Option<Arc<Token>> {
        self.token.borrow().clone()
    }

    /// The name of the service of this node that has this ID.
    fn service_name(&self, id: &str) -> Option<String> {
        if let Some(service) = self.core.local().service(id) {
            return Some(service.name.to_string());
        }

        // The tags of the member may describe it.
        let node = Node::of(&self.core.node().local_member()?)?;
        let service = node.services.iter().find(|service| service.id.as_str() == id)?;
        Some(service.name.to_string())
    }

    fn record_service_change(&self, action: ServiceAction, id: &str) {
        self.core.expect_service_change(id, action, self.token_name());
        self.log_write(action, id, 1);
    }

    pub(crate) fn log_write(&self, action: impl Display, name: &str, count: usize) {
        let Some(token) = self.token() else { return };

        let name = logged_name(name.as_bytes());
        let count = if count > 1 { format!(" count={count}") } else { String::new() };
        log::info!(target: "agent", "allowed a write: token={} action={action} name={name}{count}", token.name);
    }
}

pub(crate) fn drain_action(is_drained: bool) -> ServiceAction {
    if is_drained { ServiceAction::Drain } else { ServiceAction::Undrain }
}
