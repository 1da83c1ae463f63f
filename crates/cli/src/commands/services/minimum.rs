//! `serf services minimum`: shows or sets how many instances of a service should be in rotation.

use serde_json::json;
use serfdom::text::quote;
use serfdom_client::remote::deploys::{GetPlan, SetMinimum};
use serfdom_client::remote::{if_supported, send, services};

use super::{list, selection};
use crate::command::{Failure, Result};
use crate::connect::{await_call, connect};
use crate::flags::Flags;
use crate::output::{Output, warn};

pub(super) async fn run(arguments: &[&str], flags: &Flags, out: &mut Output) -> Result {
    let (name, wanted) = match *arguments {
        [name] => (name, None),
        [name, number] => {
            let invalid = |_| {
                format!("Error: the minimum is {}; set a number, or 0 for none", quote(number.as_bytes()))
            };
            (name, Some(number.parse::<usize>().map_err(invalid)?))
        }
        _ => return Err(Failure::Usage("Write `serf services minimum NAME N`.".into())),
    };
    let selection = selection(&[name], flags)?;
    let agent = connect(flags).await?;

    let plan = async { if_supported(send::<GetPlan>(&agent, &name.to_owned()).await) };
    let Some(plan) = await_call("Error retrieving the minimum", plan).await? else {
        return Err("Error: this agent is too old for minimums; upgrade it".into());
    };

    if let Some(minimum) = wanted {
        if plan.minimum == 0 || minimum > 0 {
            // A misspelt name would be reported as a service without instances. One that has a minimum is not misspelt.
            let instances = if plan.minimum == 0 {
                await_call(list::NOT_READ, services::find(&agent, &selection)).await?
            } else {
                await_call(list::NOT_READ, services::instances(&agent, &selection)).await?
            };
            warn_of_tight_minimum(instances.iter().filter(|instance| instance.available).count(), minimum);
        }
        await_call("Error setting the minimum", send::<SetMinimum>(&agent, &(name.to_owned(), minimum)))
            .await?;
    }

    let minimum = wanted.unwrap_or(plan.minimum);
    let end =
        if minimum == 0 { "' has no minimum".to_owned() } else { format!("' has the minimum {minimum}") };
    out.report(out.with_name("The service '", name, &end), &json!({"name": name, "minimum": minimum}));
    Ok(())
}

fn warn_of_tight_minimum(available: usize, minimum: usize) {
    if available < minimum {
        warn(&format!(
            "the service has only {available} available instance(s), so `serf status` now reports an error"
        ));
    } else if minimum > 0 && available == minimum {
        warn(&format!(
            "the service has {available} available instance(s), so it can't spare one for a deploy or a drain"
        ));
    }
}
