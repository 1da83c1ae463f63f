//! Values as people store them: with the line break of `echo`, saved on Windows, or as YAML.

use serde_json::json;

use super::{Fixture, cluster};

/// Applies filters to a text.
async fn filtered(text: &str, filters: &str) -> Result<String, String> {
    let fixture = Fixture::new(&format!("{{{{ {} | {filters} }}}}", json!(text)), json!({}));
    fixture.group[0].render(&cluster()).await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn conversions_ignore_the_white_space_around_a_text() {
    for (text, filters, wanted) in [
        ("25", "int(default=0)", "25"),
        ("ff", "int(base=16)", "255"),
        ("0.5", "float(default=0)", "0.5"),
        ("off", "bool | ternary('on', 'off')", "off"),
        ("[7]", "from_json | first", "7"),
        ("YWJj\r\nZGVm", "b64decode", "abcdef"),
    ] {
        for padded in [format!("{text}\n"), format!("\u{feff}{text}\r\n"), format!(" {text}\t")] {
            assert_eq!(filtered(&padded, filters).await.as_deref(), Ok(wanted), "{padded:?}");
        }
    }
    assert!(filtered("2 5\n", "int").await.is_err_and(|error| error.contains("is not a number")));
}

#[tokio::test]
async fn yaml_keeps_the_texts_that_older_readers_turn_into_something_else() {
    for (yaml, wanted) in [
        ("\u{feff}# pools\r\na: [1, 2.5, true, ~]\r\n", r#"{"a": [1, 2.5, true, null]}"#),
        ("country: NO\nmode: 0640\non: y", r#"{"country": "NO", "mode": "0640", "on": "y"}"#),
        ("80: http", r#"{"80": "http"}"#),
        ("---\na: &base {x: 1}\nb: {<<: *base, y: 2}", r#"{"a": {"x": 1}, "b": {"x": 1, "y": 2}}"#),
    ] {
        assert_eq!(
            filtered(yaml, "from_yaml | to_json(sort_keys=true)").await.as_deref(),
            Ok(wanted),
            "{yaml}"
        );
    }

    assert_eq!(filtered("80: http", "from_yaml | attr(80)").await.as_deref(), Ok("http"));

    let shared_defaults = format!("- &defaults {{weight: 1}}\n{}", "- *defaults\n".repeat(500));
    assert_eq!(filtered(&shared_defaults, "from_yaml | length").await.as_deref(), Ok("501"));
}

#[tokio::test]
async fn invalid_or_endless_yaml_is_an_error_that_shows_no_value() {
    let level = |n: usize| format!("l{n}: &l{n} [{}]\n", format!("*l{},", n - 1).repeat(9));
    let laughs = |leaf: &str| format!("l0: &l0 {leaf}\n{}", (1..20).map(level).collect::<String>());

    for yaml in [
        "password: hunter2\n  port: 80".to_owned(),
        "a: hunter2\na: 2".to_owned(),
        "a: hunter2\n---\nb: 2".to_owned(),
        "a: &a [hunter2, *a]".to_owned(),
        "# nothing\n".to_owned(),
        "[".repeat(60_000),
        laughs("hunter2"),
        laughs(&"hunter2".repeat(9000)),
    ] {
        let error = filtered(&yaml, "from_yaml | length").await.expect_err("it is refused");
        assert!(error.contains("from_yaml: ") && !error.contains("hunter2"), "{error}");
    }
}
