//! Services and shared values in templates.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use serfdom_discovery::catalog;
use serfdom_discovery::catalog::RoundTrips;
use serfdom_discovery::service::CheckResult;
use serfdom_discovery::testing::{catalog_with_outages, locality, node, outages};

use super::Fixture;
use crate::doubts::{INSTANCE_FIELDS, MEMBER_FIELDS};
use crate::outages::Outages;
use crate::view::Catalog;
use crate::{Cluster, SharedState, Snapshot, TemplateError, list_announcements};

const UNREACHABLE: &[&str] = &["d 1 silent"];

/// A cluster as `serf render` receives it.
pub(super) struct Shop {
    catalog: Arc<catalog::Catalog>,
    state: SharedState,
}

impl Shop {
    pub(super) fn new() -> Self {
        let members = [
            "a 10.0.0.1 alive dc=east | api 9000 failing | web 80 tag=v2 team=shop",
            "b fd00::2 alive | api 9000 | Web 80 weight=5",
            "c 10.0.0.3 alive service=web port=8080",
            "d 10.0.0.4 alive | web 81 id=web-2 address=10.9.9.9",
            "e 10.0.0.5 failed | web 80",
            "f 10.0.0.6 left | web 80",
            "g 10.0.0.7 alive service=web",
        ];
        let catalog = catalog_with_outages(&members, UNREACHABLE);

        let texts = [("flags/dark", "on"), ("flags/empty", ""), ("motd", "a\nb"), ("code", "{{ 1 + 1 }}")];
        let mut values: BTreeMap<_, _> = texts.map(|(key, text)| (key.to_owned(), Some(text.into()))).into();
        values.insert("binary".into(), None);
        Self {
            state: SharedState {
                is_possibly_stale: false,
                announcements: list_announcements(&catalog),
                values: Ok(Arc::new(values)),
                locality: Arc::default(),
            },
            catalog,
        }
    }

    pub(super) fn with_value(key: &str, text: &str) -> Self {
        let mut shop = Self::new();
        shop.state.values = Ok(Arc::new(BTreeMap::from([(key.to_owned(), Some(text.into()))])));
        shop
    }

    async fn render(&self, text: &str) -> Result<String, TemplateError> {
        Fixture::new(text, json!({})).group[0].render(self).await
    }
}

impl Cluster for Shop {
    fn catalog(&self) -> Arc<Catalog> {
        Arc::new(Catalog::of(&self.catalog))
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot::with_state(
            &self.catalog(),
            &Outages { by_name: outages(UNREACHABLE) },
            Arc::new(self.state.clone()),
        )
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        Ok([("c".into(), Duration::from_millis(2))].into())
    }
}

#[tokio::test]
async fn services_and_values_render() {
    for (expression, wanted) in [
        ("services('WEB') | map(attribute='endpoint') | join(' ')", "10.0.0.1:80 [fd00::2]:80 10.0.0.3:8080"),
        ("services('web') | map(attribute='weight') | join", "151"),
        ("services('api') | map(attribute='node.hostname') | join", "b"),
        ("services('web', tag='v2')[0].meta.team ~ services('web')[0].node.tags.dc", "shopeast"),
        ("services('web')[0].tags | join", "v2"),
        ("services() | map(attribute='name') | unique | sort | join(' ')", "api web"),
        ("services('web', dc='east') | map(attribute='node.name') | join", "a"),
        ("services('web', dc='west') | length ~ services('web', dc='*', tag='v1') | length", "00"),
        ("services(dc='east') | length ~ all_services(dc='east') | length", "12"),
        ("services('web', port=8080)[0].node.name", "c"),
        ("'7' | int + '10%' | int(default=1) + 'f' | int(base=16) + '0.5' | float", "23.5"),
        ("services('missing') | length", "0"),
        (
            "all_services('web') | map(attribute='status') | join(' ')",
            "passing passing passing unreachable failed",
        ),
        ("all_services('web')[3].id ~ ' ' ~ all_services('web')[3].addr", "web-2 10.9.9.9"),
        ("nearest(services('web')) | map(attribute='node.name') | join", "acb"),
        ("rtt(services('web')[2])", "2.0"),
        ("kv('flags/dark') ~ kv('flags/empty', default='x') ~ kv('missing', default='-')", "on-"),
        ("kv('missing', default=none) is none", "True"),
        ("kv('motd') | multiline", "a\nb"),
        ("kv('code')", "{{ 1 + 1 }}"),
        ("kv_list('flags/') | to_json", r#"{"dark": "on", "empty": ""}"#),
    ] {
        assert_eq!(
            Shop::new().render(&format!("{{{{ {expression} }}}}")).await.as_deref(),
            Ok(wanted),
            "{expression}"
        );
    }
}

#[tokio::test]
async fn missing_or_unprintable_data_fails_the_rendering() {
    for (expression, message) in [
        ("kv('missing')", "the key 'missing' does not exist"),
        ("[kv('missing')] | join", "the key 'missing' does not exist"),
        ("kv('missing', default=nothing)", "the key 'missing' does not exist"),
        ("kv('motd')", "has a line break"),
        ("kv('binary', default='x')", "the value of 'binary' is not UTF-8"),
        ("kv_list('')", "the value of 'binary' is not UTF-8"),
        ("kv(nothing, default='x')", "undefined"),
        ("'10%' | int", "int: the value '10%' is not a number"),
        ("kv('flags/empty') | float", "float: the value '' is not a number"),
        ("kv_list('flags/').values() | map('int') | sum", "the value 'on' is not a number"),
        ("kv('motd')[:2]", "the filter 'trim'"),
        ("services('web', dc=nothing)", "undefined"),
        ("services(nothing)", "undefined"),
        ("services('web', tag=nothing)", "undefined"),
        ("services('web', tags='v2')", "unknown keyword argument 'tags'"),
        ("services('web', 'v2')", "give one name"),
    ] {
        let error = Shop::new().render(&format!("{{{{ {expression} }}}}")).await.expect_err(expression);
        assert!(error.to_string().contains(message), "{expression}: {error}");
    }
}

#[tokio::test]
async fn state_that_has_not_arrived_fails_only_the_templates_that_use_it() {
    let state = SharedState {
        is_possibly_stale: false,
        announcements: Err("no services yet".to_owned().into()),
        values: Err("no values yet".to_owned().into()),
        locality: Arc::default(),
    };
    let shop = Shop { state, ..Shop::new() };

    let error = async |text| shop.render(text).await.expect_err(text).to_string();
    assert!(error("{{ services('web') }}").await.ends_with("no services yet"));
    assert!(error("{{ kv('a', default='x') }}").await.ends_with("no values yet"));
    assert!(error("{{ kv_list('') }}").await.ends_with("no values yet"));
    assert_eq!(shop.render("{{ members(dc='east')[0].name }}").await.as_deref(), Ok("a"));
}

#[tokio::test]
async fn needs_count_the_instances_and_the_tagged_members_of_a_service() {
    for (selector, wanted) in
        [("service=web", 4), ("service=api", 1), ("service=web,dc=east", 1), ("service=*", 2)]
    {
        let fixture = Fixture::new("x", json!({"needs": {selector: 9}}));

        let result = fixture.group[0].render(&Shop::new()).await;

        assert!(
            matches!(result, Err(TemplateError::Needs(_, found, 9)) if found == wanted),
            "{selector}: {result:?}"
        );
    }
}

#[tokio::test]
async fn local_keeps_the_group_in_use_of_each_service() {
    let members = [
        "a 10.0.0.1 alive site=ams role=web | api 1 failing | web 80",
        "b 10.0.0.2 alive site=fra role=web | api 1 | web 80",
        "c 10.0.0.3 alive site=nyc | api 1",
        "d 10.0.0.4 alive zone=z1 role=web | api 1 | web 80",
    ];
    let mut shop = Shop::new();
    shop.catalog = catalog_with_outages(&members, UNREACHABLE);
    shop.state.announcements = list_announcements(&shop.catalog);
    shop.state.locality = locality().into();

    for (text, wanted) in [
        ("{% for s in local(services()) %}{{ s.name }}@{{ s.node.name }};{% endfor %}", "web@a;api@b;"),
        ("{% for s in local(all_services('api')) %}{{ s.node.name }}{% endfor %}", "abd"),
        ("{% for m in local(members(role='web')) %}{{ m.name }}{% endfor %}", "a"),
        ("{{ local(services('none')) | length }}", "0"),
    ] {
        assert_eq!(shop.render(text).await.as_deref(), Ok(wanted), "{text}");
    }

    for text in ["{{ local('web') }}", "{{ local([1]) }}"] {
        let error = shop.render(text).await.expect_err(text).to_string();
        assert!(error.contains("local needs a list"), "{error}");
    }
}

#[tokio::test]
async fn suspect_is_failing_where_it_has_left_and_counts_for_no_site() {
    let mut shop = Shop::new();
    shop.catalog = catalog_with_outages(
        &[
            "a 10.0.0.1 alive | db 1 tag=primary suspect=1 | web 80 looping",
            "b 10.0.0.2 alive site=fra | db 1 | web 80 suspect=errors",
        ],
        &[],
    );
    shop.state.announcements = list_announcements(&shop.catalog);
    shop.state.locality = locality().into();

    for (list, wanted) in [
        ("all_services('db')", "a failing;b passing;"),
        ("services('db', tag='primary')", "a passing;"),
        ("local(all_services('web'))", "a passing;b failing;"),
    ] {
        let text = format!("{{% for s in {list} %}}{{{{ s.node.name }}}} {{{{ s.status }}}};{{% endfor %}}");
        assert_eq!(shop.render(&text).await.as_deref(), Ok(wanted), "{list}");
    }
}

#[tokio::test]
async fn suspect_that_has_left_can_be_told_from_a_standby_whose_check_fails() {
    let mut shop = Shop::new();
    let lines = [("a", ""), ("b", " suspect=80"), ("c", " failing"), ("d", " drained suspect=80")];
    shop.catalog =
        catalog_with_outages(&lines.map(|(name, word)| format!("{name} 10.0.0.1 alive | web 80{word}")), &[]);
    shop.state.announcements = list_announcements(&shop.catalog);

    let text = "{% for s in all_services('web') if s.suspect %}{{ s.node.name }}{% endfor %}";
    assert_eq!(shop.render(text).await.as_deref(), Ok("b"));
}

#[tokio::test]
async fn fields_of_an_instance_with_free_texts_need_no_quotes() {
    let mut odd = node("a 10.0.0.1 alive | a;b 1 id=x#\n weight=9 | a;b 2 id=url").announcement();
    let warning = Arc::make_mut(&mut odd.services[0]);
    warning.checks = [CheckResult { is_warning: true, ..CheckResult::default() }].into();
    warning.details.get_or_insert_default().warning_weight = Some(2);
    Arc::make_mut(&mut odd.services[1]).details.get_or_insert_default().host = "http://x/;".into();

    let mut shop = Shop::new();
    shop.state.announcements = Ok([("a".to_owned(), odd)].into());
    let each = async |list: &str, fields: &str| {
        shop.render(&format!("{{% for s in {list} %}}{fields} {{% endfor %}}")).await.expect("it renders")
    };

    let safe = each("all_services('a;b')", "{{ s.name }} {{ s.id }} {{ s.addr }} {{ s.endpoint }}").await;
    assert!(safe.starts_with("ab-") && !safe.contains([';', '#', '/', '\n']), "{safe}");
    assert_eq!(
        each("all_services('a;b')", "{{ s.raw_name }}={{ s.raw_addr }}").await,
        "a;b= a;b=http://x/; "
    );
    assert_eq!(each("services(services('a;b')[0].name)", "{{ s.ip }} {{ s.weight }}").await, "10.0.0.1 2 ");
}

#[tokio::test]
async fn list_of_values_omits_the_empty_keys_of_folders() {
    let texts = [("app/", ""), ("app/db/", ""), ("app/db/host", ""), ("app/full/", "x")];
    let mut shop = Shop::new();
    shop.state.values = Ok(Arc::new(texts.map(|(key, text)| (key.to_owned(), Some(text.into()))).into()));

    assert_eq!(shop.render("{{ kv_list('app/') | join(' ') }}").await.expect("it renders"), "db/host full/");
}

#[tokio::test]
async fn fields_that_exist_get_no_warning_even_without_a_value() {
    let text = format!(
        "{{% set s = services('web', tag='v2')[0] %}}\
         {{% for f in '{INSTANCE_FIELDS}'.split() if s[f] %}}{{% endfor %}}\
         {{% for f in '{MEMBER_FIELDS} endpoint_admin'.split() if node[f] %}}{{% endfor %}}\
         {{{{ [s.meta.x, node.tags.x, s.tags[5], s.get('port')] | join }}}} \
         {{{{ members(role='db', port=80) | length }}}} {{{{ s.items() | length }}}} \
         {{{{ s.tags + ['a'] }}}} {{{{ s.tags | tojson }}}} {{{{ s.tags[-1] }}}} {{{{ s.tags.count('v2') }}}} \
         {{{{ 1 if s.tags == ['v2'] and 'v2' in s.tags }}}}"
    );
    let template = &Fixture::new(&text, json!({})).group[0];

    let wanted = Shop::new().render("80 0 10 {{ ['v2', 'a'] }} [\"v2\"] v2 1 1").await.expect("valid");
    assert_eq!(template.render(&Shop::new()).await, Ok(wanted));
    assert_eq!(template.warning(), None);
}

#[tokio::test]
async fn error_for_a_misspelt_field_advises_no_default() {
    let through_macro = "{% macro port(s) %}{{ s.Port }}{% endmacro %}{{ port(services('web')[0]) }}";
    for text in ["{{ services('web')[0].Port }}", through_macro] {
        let error = Shop::new().render(text).await.expect_err(text).to_string();
        assert!(error.contains("did you mean 'port'?") && !error.contains("default"), "{error}");
    }
}
