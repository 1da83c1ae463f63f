//! The filters and tests that templates have in addition to MiniJinja's. Most follow those of Ansible.

mod collections;
mod json;
mod numbers;
mod regex;
mod text;
mod yaml;

use minijinja::value::{Kwargs, ValueKind};
use minijinja::{Environment, Error, ErrorKind, State, Value, tests};
use serfdom::text::trim;

/// The filter that [`crate::analysis`] adds to conditions.
pub(crate) const FLAG_FILTER: &str = "_as_flag";

/// The filters of MiniJinja, which has no way to list them.
const BUILT_IN: &str = "abs attr batch capitalize chain count default dictsort escape filesizeformat first format \
    groupby indent items join last length lines list lower map max min pluralize pprint reject rejectattr replace \
    reverse round safe select selectattr slice sort split string striptags sum title tojson trim truncate unique upper \
    urlencode zip";

/// Defines [`register`] and [`names`] from one list.
macro_rules! filters {
    ($($name:literal => $function:expr,)*) => {
        /// Adds all filters and tests to an engine.
        pub(crate) fn register(engine: &mut Environment<'_>) {
            minijinja_contrib::add_to_environment(engine);
            $(engine.add_filter($name, $function);)*
            engine.add_filter(FLAG_FILTER, as_flag);
            engine.add_test("contains", contains);
            ["eq", "equalto", "=="].into_iter().for_each(|name| engine.add_test(name, is_equal));
            ["ne", "!="].into_iter().for_each(|name| engine.add_test(name, is_unequal));
            engine.add_test("false", is_false);
            engine.add_test("match", regex::is_match);
            engine.add_test("regex", regex::is_found);
            engine.add_test("search", regex::is_found);
            engine.add_test("true", is_true);
        }

        /// The names of all filters.
        pub(crate) fn names() -> impl Iterator<Item = &'static str> {
            [$($name),*].into_iter().chain(BUILT_IN.split(' '))
        }
    };
}

filters! {
    "b64decode" => text::b64decode,
    "b64encode" => text::b64encode,
    "basename" => text::basename,
    "bool" => to_bool,
    "combine" => collections::combine,
    "dict2items" => collections::dict2items,
    "difference" => collections::difference,
    "dirname" => text::dirname,
    "flatten" => collections::flatten,
    "float" => numbers::float,
    "from_json" => json::from_json,
    "from_yaml" => yaml::from_yaml,
    "int" => numbers::int,
    "intersect" => collections::intersect,
    "items2dict" => collections::items2dict,
    "mandatory" => mandatory,
    "multiline" => Value::from_safe_string,
    "quote" => text::quote,
    "regex_escape" => regex::escape,
    "regex_findall" => regex::find_all,
    "regex_replace" => regex::replace,
    "regex_search" => regex::search,
    "shell_quote" => text::shell_quote,
    "ternary" => ternary,
    "to_json" => json::to_json,
    "to_nice_json" => json::to_nice_json,
    "to_nice_yaml" => yaml::to_nice_yaml,
    "to_yaml" => yaml::to_yaml,
    "union" => collections::union,
}

fn invalid(message: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, message)
}

/// Tags and values are text, so the words for false must not count as true. `echo` adds a line break to them.
fn as_flag(value: &Value) -> Value {
    let Some(text) = value.as_str() else { return value.clone() };
    let is_off = ["", "false", "no", "off", "0"].iter().any(|word| trim(text).eq_ignore_ascii_case(word));
    Value::from(!is_off)
}

fn to_bool(state: &State<'_, '_>, value: &Value) -> Result<bool, Error> {
    minijinja::filters::bool(state, &as_flag(value))
}

fn is_true(value: &Value) -> bool {
    tests::is_true(&as_flag(value))
}

fn is_false(value: &Value) -> bool {
    tests::is_false(&as_flag(value))
}

/// Like `==`, this reads text as a flag if it is compared with `true` or `false`.
fn is_equal(value: &Value, other: &Value) -> bool {
    if other.kind() == ValueKind::Bool { as_flag(value) == *other } else { value == other }
}

fn is_unequal(value: &Value, other: &Value) -> bool {
    !is_equal(value, other)
}

fn mandatory(value: Value, message: Option<String>, options: Kwargs) -> Result<Value, Error> {
    let message = message.or(options.get("msg")?);
    options.assert_all_used()?;

    if value.is_undefined() {
        return Err(invalid(message.unwrap_or_else(|| "a mandatory value is undefined".into())));
    }
    Ok(value)
}

fn ternary(condition: Value, if_true: Value, if_false: Value, if_none: Option<Value>) -> Value {
    match if_none {
        Some(if_none) if condition.is_none() => if_none,
        _ if condition.is_true() => if_true,
        _ => if_false,
    }
}

fn contains(state: &mut State<'_, '_>, container: Value, item: Value) -> Result<bool, Error> {
    state.perform_test("in", &[item, container])
}
