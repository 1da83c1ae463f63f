//! The templates that clients can request by name, and the check of all templates for `serf agent -check-config`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serfdom::proto::serf::Readiness;
use serfdom_config::{Kind, Loaded};
use serfdom_support::platform::user::User;
use serfdom_support::text::quote;
use serfdom_templates::{Template, TemplateError, access_problem, trial_warning};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinError;

use super::catalog::{Incomplete, LiveCatalog};

/// Why a client receives no text.
#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    #[error("no template has the name {}; set 'name' in 'templates'", quote(.0.as_bytes()))]
    UnknownName(String),
    #[error(transparent)]
    Incomplete(#[from] Incomplete),
    #[error(transparent)]
    Template(#[from] TemplateError),
    #[error(transparent)]
    Interrupted(#[from] JoinError),
}

pub(super) struct NamedTemplates {
    by_name: watch::Sender<BTreeMap<String, Template>>,
    /// Held while a template is rendered, so that clients cannot multiply the memory that it takes.
    rendering: Arc<Mutex<()>>,
}

impl NamedTemplates {
    pub(super) fn new(templates: &[Template]) -> Self {
        Self { by_name: watch::Sender::new(by_name(templates)), rendering: Arc::default() }
    }

    pub(super) fn replace(&self, templates: &[Template]) {
        self.by_name.send_replace(by_name(templates));
    }

    pub(super) fn uses_values(&self, name: &str) -> bool {
        self.by_name.borrow().get(name).is_some_and(Template::may_use_values)
    }

    pub(super) async fn render(&self, name: &str, catalog: &Arc<LiveCatalog>) -> Result<String, RenderError> {
        let template = self.by_name.borrow().get(name).cloned();
        let template = template.ok_or_else(|| RenderError::UnknownName(name.to_owned()))?;
        if template.may_use_values() {
            catalog.wait_for(Readiness::HasState).await;
        }
        let wanted =
            if template.may_use_services() { Readiness::HasMemberStates } else { Readiness::HasMembers };
        catalog.require(wanted).await?;

        // A rendering cannot be cancelled. The task keeps the lock even if the client disconnects.
        let guard = self.rendering.clone().lock_owned().await;
        let catalog = catalog.clone();
        let task = tokio::spawn(async move {
            let _guard = guard;
            let rendered = template.render(&*catalog).await;
            if let Some(warning) = template.new_warning() {
                log::warn!(target: "agent.template", "{warning}");
            }
            rendered
        });

        let rendered = task.await?;
        Ok(rendered?)
    }
}

fn by_name(templates: &[Template]) -> BTreeMap<String, Template> {
    let named = templates.iter().filter(|template| !template.settings.name.is_empty());
    named.map(|template| (template.settings.name.clone(), template.clone())).collect()
}

/// Adds a warning for each template that the agent will not be able to read or write, or that has a probable mistake.
/// An error would keep the node out of its cluster, because the systemd unit runs this check before each start.
pub fn check_templates(loaded: &mut Loaded) {
    let templates = loaded.config.settings.templates.clone();
    if templates.is_empty() {
        return;
    }

    // Operators run the check as root, and the agent as the user that owns its data.
    let user = loaded.config.node.data_dir.as_deref().map(User::owner_of).unwrap_or_default();
    for (index, template) in templates.iter().enumerate() {
        let valid = loaded.config.templates.iter().find(|it| it.settings.from == template.from);
        // Loading has reported the certain errors.
        let mistakes = valid.filter(|it| it.certain_error().is_none()).and_then(trial_warning);

        for problem in access_problem(template, valid, &user).into_iter().chain(mistakes) {
            loaded.report(Kind::Warning, &format!("templates[{index}]"), problem, "");
        }
    }
}
