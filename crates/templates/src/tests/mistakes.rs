//! Mistakes and near misses that keep the old file. Each has its innocent look-alikes.

use std::fs;
use std::sync::Arc;

use serde_json::json;

use super::services::Shop;
use super::{Fixture, assert_file_is_kept, catalog};
use crate::view::Catalog;
use crate::{trial_warning, update};

/// A cluster in which no loop over a service has a round.
fn bare() -> Arc<Catalog> {
    catalog(&["a 10.0.0.1 alive"])
}

fn web() -> Arc<Catalog> {
    catalog(&["a 10.0.0.1 alive role=web service=web port=80"])
}

#[tokio::test]
async fn mistake_for_any_data_keeps_the_file_even_where_no_rendering_reaches_it() {
    for (expression, message) in [
        ("s.availble", "instances have no field 'availble' (did you mean 'available'?)"),
        ("s['healthy']", "no field 'healthy' (they have name, id, "),
        ("s.node.Name or 'x'", "members have no field 'Name'"),
        ("node.ip", "members have no field 'ip'"),
        ("services() | selectattr('Port')", "no field 'Port'"),
        ("local(services()) | sort(attribute='port,node.nmae')", "members have no field 'nmae'"),
        ("(members() | first).address", "no field 'address' (did you mean 'addr'?)"),
        ("s.tags.canary", "a list without the key 'canary'"),
        ("s.tags.canary and s.meta.canary | default('')", "a list without the key 'canary'"),
        ("services('web', tag=['v2'])", "the argument 'tag' is a list"),
        ("services(['web', 'api'])", "the argument 'name' is a list"),
        ("members(dc={'a': 1})", "the argument 'dc' is an object"),
        ("kv_list(s.tags)", "the argument 'prefix' is a list"),
        ("services('v2.web.service.consul')", "'v2.web.service.consul' is a name for DNS"),
        ("s.meta.version >= 2", "compares text with a number"),
        ("9000 < s.node.tags['port'] | trim", "compares text with a number"),
        ("s.node.tags.get('n', 0) == 1", "compares text with a number"),
        ("s.port != '80'", "compares text with a number"),
        ("s.meta.port not in [80, 8080]", "compares text with a number"),
        ("1 < kv('n', default=5) < 9", "compares text with a number"),
        ("s.version is gt 1", "compares text with a number"),
        ("members() | selectattr('tags.n', '>', 1)", "compares text with a number"),
    ] {
        let text =
            format!("{{% for s in services('web') %}}\n{{% if {expression} %}}x{{% endif %}}{{% endfor %}}");
        assert_file_is_kept(&text, json!({}), bare(), message).await;

        let template = &Fixture::new(&text, json!({})).group[0];
        let error = template.render(&bare()).await.expect_err(expression).to_string();
        assert!(error.contains("in:2: "), "{error}");
        assert!(trial_warning(template).expect(expression).ends_with(&error));
    }
}

#[tokio::test]
async fn guarded_field_and_comparison_of_like_with_like_render_without_a_warning() {
    let start = "{% set s = services('web')[0] %}{% set c = members(port='*')[0] %}";
    for text in [
        "{{ s.rack | default('') }} {{ s.tags.canary | d('') }} {{ c.get('rack', '') }} {{ s.version }}",
        "{% if s.rack is defined %}{{ s.rack }}{% endif %}{% if 'row' in c %}{{ c.row }}{% endif %}",
        "{% set rack = s.rack %}{{ rack is undefined }} {{ s[kv('flags/dark')] | default('') }}",
        "{{ [s] | selectattr('rack', 'defined') | list }} {{ [s] | map(attribute='row', default=1) | list }}",
        "{% macro rack(it) %}{{ it.rack | default('') }}{% endmacro %}{{ rack(s) }}",
        "{% for node in [{'rack': 1}] %}{{ node.rack }}{% endfor %}{{ node.name }}",
        "{% if s.port %}{% set c = s %}{% endif %}{{ c.port }}",
        "{% macro members(names) %}{{ names | join }}{% endmacro %}{{ members(['a']) }}",
        "{{ kv('missing', default=[]) }} {{ services(['web'] | first) | length }}",
        "{{ services('com.shop.service.orders') | default([]) | length }}",
        "{{ c.tags.port | int > 9000 }} {{ 9000 < c.tags.port | float }} {{ c.tags.port | length == 4 }}",
        "{{ c.tags.port == '8080' }} {{ c.tags.port ~ 1 > '9' }} {{ c.tags.port in ['80', 8080] }}",
        "{{ s.port >= 80 }} {{ s.port == 'none' }} {{ s.port != '' }} {{ '1' in c.tags.port }} {{ 1 in [] }}",
        "{{ 'c.tags.port > 1' }} c.tags.port > 1 {# {{ c.tags.port > 1 }} #} {{ 1 == 1 }}",
        "{{ [c.tags.port | int, 9000] | min }} {{ ['a', c.tags.port] | max }}",
        "{% set n = c.tags.port %}{% set n = n | int %}{{ n > 1 }}",
        "{% set limit = 'auto' %}{{ limit != 'auto' and s.port > limit }}",
        "{{ c.tags.port is number and c.tags.port > 1 }}",
        "{% raw %}{{ c.tags.port > 1 }}{% endraw %}",
    ] {
        let template = &Fixture::new(&format!("{start}{text}"), json!({})).group[0];
        template.render(&Shop::new()).await.expect(text);
        assert_eq!(template.warning(), None, "{text}");
    }
}

#[tokio::test]
async fn mistake_that_only_shows_with_data_stops_the_first_rendering_but_no_later_one() {
    for (expression, message) in [
        ("it.availble", "instances have no field 'availble'"),
        ("it.node.tags.port > 9000", "compares text with a number"),
        ("[it.node.tags.port, 9000] | min", "compares text with a number"),
        ("services(it.tags)", "the argument 'name' is a list"),
        ("services(it.name ~ '.service.serf')", "is a name for DNS"),
    ] {
        let text = format!(
            "{{% macro show(it) %}}{{{{ 'x' if {expression} else 'y' }}}}{{% endmacro %}}\
             {{% for s in services('web') %}}{{{{ show(s) }}}}{{% endfor %}}"
        );
        assert_file_is_kept(&text, json!({}), web(), message).await;

        let fixture = Fixture::new(&text, json!({}));
        assert!(fixture.group[0].render(&web()).await.is_err(), "{expression}");
        assert_eq!(update(&fixture.group, &bare()).await, [Ok(true)], "{expression}");
        assert_eq!(update(&fixture.group, &web()).await, [Ok(true)], "{expression}");
        assert!(fixture.group[0].warning().expect(expression).contains(message));
    }
}

#[tokio::test]
async fn near_miss_keeps_the_file_until_the_template_says_that_it_means_the_name() {
    for (call, message) in [
        ("members(rol='web')", "no member has the tag 'rol' (did you mean 'role'?)"),
        ("members(status='alive')", "no member has the tag 'status'"),
        ("services('web', tags='v2')", "unknown keyword argument 'tags'"),
        ("services('v2.web')", "the service 'v2.web' doesn't exist, but 'web' does"),
        ("all_services('web@dc1')", "but 'web' does"),
        ("services('web' ~ ':80')", "but 'web' does"),
        ("services(node.name ~ '|web')", "but 'web' does"),
    ] {
        let text = format!("{{{{ {call} | length }}}}");
        assert_file_is_kept(&text, json!({}), web(), message).await;
        assert_file_is_kept(&text, json!({}), web(), "add `| default([])` directly after the call").await;

        let fixture = Fixture::new(&format!("{{{{ {call} | default([]) | length }}}}"), json!({}));
        assert_eq!(update(&fixture.group, &web()).await, [Ok(true)], "{call}");
        assert_eq!((fixture.read("out").as_str(), fixture.group[0].warning()), ("0", None), "{call}");
    }
}

#[tokio::test]
async fn name_that_resembles_no_other_may_have_no_members_yet() {
    for call in ["members(pool='a')", "members(role='db')", "services('web-2')", "services('v2.shop')"] {
        let fixture = Fixture::new(&format!("{{{{ {call} | length }}}}"), json!({}));
        assert_eq!(update(&fixture.group, &web()).await, [Ok(true)], "{call}");
        assert_eq!(fixture.group[0].warning(), None, "{call}");
    }
}

#[tokio::test]
async fn near_miss_is_a_warning_if_no_content_would_be_lost() {
    for (old, has_changed) in [(None, true), (Some(""), true), (Some("0"), false)] {
        let fixture = Fixture::new("{{ members(rol='web') | length }}", json!({}));
        fs::remove_file(fixture.path("out")).expect("removed");
        if let Some(old) = old {
            fixture.directory.write("out", old);
        }

        assert_eq!(update(&fixture.group, &web()).await, [Ok(has_changed)], "{old:?}");
        assert!(fixture.group[0].new_warning().expect("a warning").contains("did you mean 'role'?"));
        assert_eq!(update(&fixture.group, &web()).await, [Ok(false)]);
        assert_eq!(fixture.group[0].new_warning(), None);
    }
}

#[tokio::test]
async fn request_for_the_text_does_not_let_a_near_miss_replace_the_file() {
    let fixture = Fixture::new("{{ members(rol='web') | length }}", json!({"name": "count"}));

    assert_eq!(fixture.group[0].render(&web()).await.as_deref(), Ok("0"));
    assert!(update(&fixture.group, &web()).await[0].is_err());
    assert_eq!(fixture.read("out"), "old");
}

#[tokio::test]
async fn file_follows_the_cluster_when_the_last_member_with_a_tag_goes() {
    let before = catalog(&["a 10.0.0.1 alive rack=east", "b 10.0.0.2 alive rank=main service=web port=80"]);
    let after = catalog(&["a 10.0.0.1 alive rack=east"]);

    for call in ["members(rank='main')", "services('web', rank='main')"] {
        let fixture = Fixture::new(&format!("{{{{ {call} | length }}}}"), json!({}));
        for (cluster, wanted) in [(&before, "1"), (&after, "0")] {
            assert_eq!(update(&fixture.group, cluster).await, [Ok(true)], "{call}");
            assert_eq!(fixture.read("out"), wanted, "{call}");
        }
        assert!(fixture.group[0].warning().expect(call).contains("'rank'"));
    }
}

#[tokio::test]
async fn tag_of_two_letters_is_only_a_near_miss_in_another_case() {
    let cluster = catalog(&["a 10.0.0.1 alive dc=east"]);
    for (key, is_replaced) in [("db", true), ("DC", false)] {
        let fixture = Fixture::new(&format!("{{{{ members({key}='main') | length }}}}"), json!({}));
        assert_eq!(update(&fixture.group, &cluster).await[0].is_ok(), is_replaced, "{key}");
    }
}

#[tokio::test]
async fn reloaded_template_keeps_following_the_cluster_unless_its_text_has_changed() {
    const TEXT: &str = "{{ members(rank='main') | length }}";
    let before = catalog(&["a 10.0.0.1 alive rack=east rank=main"]);
    let after = catalog(&["a 10.0.0.1 alive rack=east"]);

    for (text, wanted) in [(TEXT, "0"), ("{{ members(rak='east') | length }}", "1")] {
        let fixture = Fixture::new(TEXT, json!({}));
        update(&fixture.group, &before).await;

        let settings = fixture.group[0].settings.clone();
        fs::write(&settings.from, text).expect("written");
        let reloaded = [settings.load().expect("valid settings")];
        reloaded[0].continue_from(&fixture.group[0]);
        update(&reloaded, &after).await;

        assert_eq!(fixture.read("out"), wanted, "{text}");
    }
}
