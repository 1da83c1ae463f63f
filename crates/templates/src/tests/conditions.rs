//! Text as the condition of an `if`.

use serde_json::json;

use super::Fixture;
use super::services::Shop;

/// Renders a template for a cluster in which the key `x` has this value.
async fn render(text: &str, value: &str) -> String {
    let template = &Fixture::new(text, json!({})).group[0];
    let output = template.render(&Shop::with_value("x", value)).await.expect(text);
    assert_eq!(template.warning(), None, "{text}");
    output
}

#[tokio::test]
async fn condition_agrees_with_the_filter_bool() {
    let text = "{% if kv('x') %}on{% else %}off{% endif %} {{ kv('x') | bool }}";
    for value in ["false", "FALSE", "No", "off", "0", "", "false\n", " off\r\n"] {
        assert_eq!(render(text, value).await, "off False", "{value:?}");
    }
    for value in ["true", "on", "1", "00", "none", "office"] {
        assert_eq!(render(text, value).await, "on True", "{value:?}");
    }
}

#[tokio::test]
async fn each_form_of_condition_reads_text_as_a_flag() {
    for text in [
        "{% if kv('x', default='off') %}on{% else %}off{% endif %}",
        "{% if false %}{% elif kv('x') %}on{% else %}off{% endif %}",
        "{# é #}{%if(kv('x'))and(kv_list('').x)-%} on{% else %}off{% endif %}",
        "{% if not kv('x') %}off{% else %}on{% endif %}",
        "{% if node.tags.missing or kv_list('')['x'] | lower %}on{% else %}off{% endif %}",
        "{% if (kv('x') ~ '') %}on{% else %}off{% endif %}",
        "{% if (kv('x') if node else 1) %}on{% else %}off{% endif %}",
        "{% for flag in [kv('x')] if flag %}on{% else %}off{% endfor %}",
        "{{ 'on' if kv('x') else 'off' }}",
        "{{ ['on' if kv('x')[:] else 'off'] | join }}",
        "{{ kv('x') | ternary('on', 'off') }}",
        "{{ 'on' if kv('x') == true else 'off' }}",
        "{{ 'on' if false != kv('x') else 'off' }}",
        "{{ 'on' if kv('x') is true else 'off' }}",
        "{{ 'off' if kv('x') is false else 'on' }}",
        "{% set is_off = not kv('x') %}{{ 'off' if is_off else 'on' }}",
        "{% macro state(flag) %}{% if flag %}on{% else %}off{% endif %}{% endmacro %}{{ state(kv('x')) }}",
        "{% set is_on = kv('x') and 'yes' %}{{ 'on' if is_on else 'off' }}",
        "{% set is_on = 'no' or kv('x') %}{% set is_off = not is_on %}{{ 'off' if is_off else 'on' }}",
        "{% set one = 'no' or kv('x') %}{% set both = one and 'yes' %}{{ 'on' if both else 'off' }}",
        "{% set ns = namespace(any=false) %}{% for flag in ['off', kv('x')] %}{% set ns.any = ns.any or flag %}{% endfor %}\
         {{ 'on' if ns.any else 'off' }}",
        "{% set ns = namespace(any=false) %}{% set off = 'off' %}{% set ns.any = ns.any or off %}\
         {% set ns.any = ns.any or kv('x') %}{{ 'on' if ns.any else 'off' }}",
        "{{ 'on' if (kv('x') and 'yes') | bool else 'off' }}",
        // The second value is a fallback.
        "{% if kv('x') or 'on' %}on{% else %}off{% endif %}",
        "{% if node.tags.missing or kv_list('').x | trim or true %}on{% else %}off{% endif %}",
        "{% set is_on = kv('x') or 'yes' %}{{ 'on' if is_on else 'off' }}",
        "{{ 'on' if (kv('x') or node.name) | bool else 'off' }}",
        "{% set tls = kv('x') or node.name %}{{ 'on' if tls | bool else 'off' }}",
        // These compare with a boolean, or spell an inline `if`.
        "{{ kv('x') and 'on' or 'off' }}",
        "{{ 'on' if [kv_list('')] | selectattr('x', 'eq', true) | list else 'off' }}",
        "{{ 'on' if [kv('x')] | select('ne', false) | list else 'off' }}",
        // These print the value, but not as the result of the condition.
        "{% if kv('x') %}on{% else %}off{{ kv('x')[:0] }}{% endif %}",
        "{% if kv('x') %}{{ 'on' if kv('x') else 'wrong' }}{% else %}off{% endif %}",
        "{% if kv('x', default='off') %}on{{ kv('x')[:0] }}{% else %}off{% endif %}",
    ] {
        assert_eq!([render(text, "true").await, render(text, "false").await], ["on", "off"], "{text}");
    }
}

#[tokio::test]
async fn condition_whose_block_prints_it_tests_for_presence() {
    for text in [
        "{% if kv('x') %}n={{ kv('x') }}{% endif %}",
        "{% if kv('x', default='') %}n={{ kv(\"x\") | int }}{% endif %}",
        "{% set all = kv_list('') %}{% if all.get('x') %}n={{ all.x }}{% endif %}",
        "{% set all = kv_list('') %}{% if all.x | default('') %}n={{ all['x'] }}{% endif %}",
        "{% if node and kv('x') %}{% for _ in [1] %}n={{ kv('x') }}{% endfor %}{% endif %}",
        "{% if not kv('x') %}{% else %}n={{ kv('x') }}{% endif %}",
        "{% for n in [kv('x')] if n %}n={{ n }}{% endfor %}",
        "{{ 'n=' ~ kv('x') if kv('x') else '' }}",
        "{{ kv('x') | ternary('n=' ~ kv('x'), '') }}",
        "{% if kv('x') %}{% set n = kv('x') %}n={{ n }}{% endif %}",
        "{{ kv('x') and 'n=' ~ kv('x') or '' }}",
        "{% if kv('x') != '' %}n=0{% endif %}",
        "{% if kv('x') | regex_search('^[0-3]$') %}n=0{% endif %}",
    ] {
        assert_eq!([render(text, "0").await, render(text, "").await], ["n=0", ""], "{text}");
    }
}

#[tokio::test]
async fn text_that_is_no_condition_stays_as_it_is() {
    for (text, wanted) in [
        ("{{ kv('x') or 'other' }}", "off"),
        ("{% set mode = kv('x') or 'on' %}{% if mode %}!{% endif %}{{ mode }}", "off"),
        ("{% set mode = kv('x') or 'on' %}{{ 'a' if mode == 'off' }}", "a"),
        ("{% set ns = namespace(first='') %}{% set ns.first = ns.first or kv('x') %}{{ ns.first }}", "off"),
        (
            "{% set ns = namespace(first='') %}{% set ns.first = ns.first or kv('x') %}{{ ns['first'] }}",
            "off",
        ),
        ("{{ kv('x') == 'off' }}", "True"),
        ("{{ '{% if x %}' }} {% raw %}{% if x %}{% endraw %}", "{% if x %} {% if x %}"),
        ("{{ 'a' if ['off'] and not [] and not 0 and not none and not node.tags.missing }}", "a"),
    ] {
        assert_eq!(render(text, "off").await, wanted, "{text}");
    }
}
