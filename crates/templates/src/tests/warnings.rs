//! Templates that render, but probably not as their author meant. Each mistake has its innocent look-alikes.

use serde_json::json;

use super::Fixture;
use super::services::Shop;
use crate::trial_warning;

/// The output, and the warning without the path.
async fn render(text: &str) -> (String, Option<String>) {
    let template = &Fixture::new(text, json!({})).group[0];
    let output = template.render(&Shop::new()).await.expect(text);
    (output, template.warning().map(|warning| warning.split_once("/in:").expect("a path").1.to_owned()))
}

#[tokio::test]
async fn lost_line_break_gets_a_warning_and_the_same_output() {
    for line in [
        "{{ s.id }}{% if 'v2' in s.tags %} new{% endif %}\n",
        "{{ s.id }}{% if 'v2' in s.tags %} new{% endif %}\r\n",
        "{{ s.id }}{{ ' new' if 'v2' in s.tags else '' }}{# a comment #}\n",
        "{% if 'v2' in s.tags %}web new{% else %}{{ s.id }}{% endif %}\n",
    ] {
        let (output, warning) =
            render(&format!("{{% for s in services('web')[:2] %}}\n{line}{{% endfor %}}\n")).await;

        assert_eq!(output, "web newWeb", "{line}");
        let warning = warning.expect(line);
        assert!(
            warning.starts_with("2: the line loses its line break") && warning.contains("+%}"),
            "{warning}"
        );
    }
}

#[tokio::test]
async fn tags_in_the_style_of_go_templates_get_that_warning_until_they_keep_their_breaks() {
    let (output, warning) = render("a\n{%- if true %}\nb\n{%- endif %}\nc\n").await;
    assert_eq!(output, "abc\n");
    assert!(warning.expect("a warning").starts_with("2: the line loses its line break"));

    assert_eq!(render("a\n{%- if true +%}\nb\n{%- endif +%}\nc\n").await, ("a\nb\nc\n".into(), None));
}

#[tokio::test]
async fn lost_indentation_gets_a_warning_until_the_tag_keeps_it() {
    for line in [
        "  {% if true %}on{% else %}off{% endif %}: 1",
        "\t{# why #}on: 1",
        "  {% if true %}{{ 'on' }}: 1{% endif +%}",
    ] {
        let (output, warning) = render(&format!("pool:\n{line}\n")).await;
        assert_eq!(output, "pool:\non: 1\n");
        assert!(warning.expect(line).starts_with("2: the line loses its indentation"));
    }

    for text in [
        "pool:\n  {%+ if true %}on{% endif %}: 1\n",
        "pool:\n  {% if true %}\n  on: 1\n  {% endif %}\n",
        "pool:\n  {% if true %}  on: 1{% endif +%}\n",
        "pool:\n{% if true %}on{% endif %}: 1\n",
        "{% if false %}\n  {% if true %}on{% endif %}: 1\n{% endif %}\n",
        "{% raw %}\n  {% if true %}on{% endif %}: 1\n{% endraw %}\n",
    ] {
        assert_eq!(render(text).await.1, None, "{text}");
    }
}

#[tokio::test]
async fn advice_on_lost_indentation_holds_for_each_round_of_a_loop() {
    let (_, warning) = render("pool:\n  {% for n in [1, 2] %}- {{ n }}\n  {% endfor %}\n").await;
    assert!(warning.expect("a warning").contains("put the tag on a line of its own"));

    let mended = render("pool:\n  {% for n in [1, 2] %}\n  - {{ n }}\n  {% endfor %}\n").await;
    assert_eq!(mended, ("pool:\n  - 1\n  - 2\n".into(), None));
}

#[tokio::test]
async fn dropped_line_break_that_joins_no_text_gets_no_warning() {
    for text in [
        "{% for s in services('web') %}\n  {% if s.port %} {# a comment #}\n{{ s.id }}\n{% endif %}\n{% endfor %}\n",
        "{% for s in services('web') %}{{ s.id }} {% endfor %}\n",
        "{% for s in services('web') %}{{ s.id }} {% endfor %}\n\nend\n",
        "a{% if true %}b{% endif +%}\nc {# kept +#}\nd\n",
        "a{% if true %}b{% endif -%}\nc{% if true %}d{% endif %}\n  {{- 'e' }}\n",
        "{% set x %}a{% endset %}\n{% macro m() %}b{% endmacro %}\n{{ x }}{{ m() }}\n",
        "{% if false %}a{% endif %}\nb\n",
        "{% raw %}\na {% b %}\nc\n{% endraw %}\n",
        "width: {100%}\nb\n",
        "{{ 'a\\n' | multiline }}{% if true %}{% endif %}\nb\n",
    ] {
        assert_eq!(render(text).await.1, None, "{text}");
    }
}

#[tokio::test]
async fn name_in_the_syntax_of_another_tool_gets_a_warning_if_its_service_exists() {
    let names = "v2.web _web._tcp.serf web@dc1 web|passing web~_agent";
    for name in names.split(' ').chain(["Web:80", "web.default.svc.cluster.local", "web "]) {
        let (output, warning) = render(&format!("a\n{{{{ all_services('{name}') | length }}}}")).await;

        assert_eq!(output, "a\n0");
        let warning = warning.expect(name).to_lowercase();
        assert!(warning.contains(r#"services("web", tag="#), "{warning}");
    }

    for arguments in ["'v2.shop'", "'web-2'", "'web', tag='none'", "'shop'"] {
        assert_eq!(render(&format!("{{{{ services({arguments}) | length }}}}")).await, ("0".into(), None));
    }
}

#[test]
fn trial_finds_lost_line_breaks_and_compared_values_without_a_cluster() {
    let warning = |text| trial_warning(&Fixture::new(text, json!({})).group[0]).unwrap_or_default();

    assert!(
        warning("{% for s in services('web') %}\n{{ s.id }}{# x #}\n{% endfor %}\n")
            .contains("in:2: the line loses")
    );
    assert!(warning("{{ kv('max') > 100 }}").contains("in:1: the line compares"));
    let through_macro = "{% macro big(n) %}{{ n > 100 }}{% endmacro %}{{ big(kv('max')) }}";
    assert!(warning(through_macro).contains("in:1: the line compares"));
    assert_eq!(warning("{{ kv('max') | int > 100 }} {{ services('v2.web') | length }}"), "");
}
