//! The findings about templates.

use serfdom_templates::WRITE_REMEDY;
use serfdom_templates::failures::{Failure, Renderer, Step};

use crate::problems::Fault;

pub(crate) fn fault_of(failure: Failure) -> Fault {
    let Failure { renderer, file, step, error, .. } = failure;

    let place = match &renderer {
        Renderer::Agent => String::new(),
        Renderer::Client { token: None } => " in `serf render`".to_owned(),
        Renderer::Client { token: Some(token) } => format!(" in `serf render` with the token '{token}'"),
    };

    let remedy = match step {
        Step::Warning => return Fault::TemplateMistake { file, place, error },
        Step::Join => "Check the join addresses, and start another member.".to_owned(),
        Step::Needs => "`serf services` and `serf members` show what is out of service.".to_owned(),
        Step::Render => "Fix that, and reload if you change the template.".to_owned(),
        Step::Write if renderer == Renderer::Agent => format!("Check the free space, and {WRITE_REMEDY}."),
        Step::Write => "Check the directory, its permissions and its free space.".to_owned(),
        Step::Check => {
            "The old file was kept. `serf render TEMPLATE` prints the rejected content.".to_owned()
        }
        Step::Then => "The program that reads the file may still be using the old version. Try the command \
            yourself, as the same user."
            .to_owned(),
    };

    Fault::TemplateFailing { file, place, error: error.trim_end_matches('.').to_owned(), remedy }
}
