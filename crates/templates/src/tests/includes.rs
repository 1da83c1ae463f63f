//! Templates that include other files from their directory.

use std::fs;
use std::os::unix::fs::symlink;

use serde_json::json;
use serfdom_testing::Directory;

use super::{Fixture, cluster};

/// A template `in` with these further files.
fn with_files(text: &str, files: &[(&str, &str)]) -> Fixture {
    let mut fixture = Fixture::new(text, json!({}));
    fs::create_dir(fixture.path("parts")).expect("a new directory");
    for (name, content) in files {
        fixture.directory.write(name, content);
    }
    reload(&mut fixture);
    fixture
}

fn reload(fixture: &mut Fixture) {
    fixture.group = vec![fixture.group[0].settings.clone().load().expect("valid settings")];
}

/// The error of an update, without the directory.
async fn error_of(fixture: &Fixture) -> String {
    let error = fixture.update().await.expect_err("the update fails").to_string();
    assert_eq!(fixture.read("out"), "old");
    let directory = fixture.path("");
    let real = directory.canonicalize().expect("it exists").join("");
    error.replace(&real.display().to_string(), "").replace(&directory.display().to_string(), "")
}

#[tokio::test]
async fn included_file_sees_the_variables_and_keeps_its_own() {
    let files = [
        ("parts/server", "\u{feff}server {{ m.name }}\n"),
        ("nested", "  {% set x = 2 %}\n{% include 'parts/server' %}\n"),
        ("word", "a {"),
        ("blank", "\n{{ x }}\n"),
    ];
    for (text, wanted) in [
        ("{% for m in members() %}\n  {% include 'parts/server' %}\n{% endfor %}\n", "server a\nserver b\n"),
        ("{% set m, x = node, 1 %}{% include \"nested\" %}\n{{ x }}", "server a\n1"),
        ("< {% include 'word' %} {% include 'word' +%}\n>", "< a { a {\n>"),
        ("< \n{%- include 'word' -%}\n >", "<a {>"),
        ("{% set x = '0' or '' %}\n{% include 'blank' %}", "\n0\n"),
        ("a\n{% include 'missing' ignore missing %}\nb", "a\nb"),
        ("{# {% include 'no' %} #}{% raw %}{% include 'no' %}{% endraw %}", "{% include 'no' %}"),
    ] {
        let template = &with_files(text, &files).group[0];
        assert_eq!(template.render(&cluster()).await.as_deref(), Ok(wanted), "{text}");
        assert_eq!(template.warning(), None, "{text}");
    }
}

#[test]
fn template_follows_the_data_that_only_its_included_file_reads() {
    let fixture = with_files("{% include 'part' %}", &[("part", "{{ kv('a') }} {{ services('web') }}")]);
    assert!(fixture.group[0].reads_values() && fixture.group[0].may_use_services());
}

#[tokio::test]
async fn error_names_the_file_and_the_line() {
    for (text, part, wanted) in [
        ("a\n{% include 'part' %}", "b\nc\n{{ node.nmae }}", "part:3: members have no field 'nmae'"),
        ("{% include 'part' %}{{ missing }}", "b\nc\n", "in:1: undefined value"),
        ("{% include\n'part' %}\n{% include 'part' %}\n{{ missing }}", "b\nc\n", "in:4: undefined value"),
        ("{% include 'part' %}{% endif %}", "a\n{% if true %}", "part:2: syntax error"),
        ("{% include 'part' %} #}", "\n{# open", "part:2: syntax error"),
        ("\n{% include 'prat' %}", "", "in:2: cannot include 'prat': prat: no such file"),
        ("{% include 'parts' %}", "", "in:1: cannot include 'parts': it is not a regular file"),
        ("{% include node.name %}", "", "in:1: write one file's name in quotes"),
        ("{% include 'part' ~ node.name %}", "", "in:1: write one file's name in quotes"),
        (
            "{% include 'part' %}",
            "{% include './in' %}",
            "part:1: cannot include './in': it would include itself",
        ),
    ] {
        let error = error_of(&with_files(text, &[("part", part)])).await;
        assert!(error.starts_with(wanted), "{text}: {error}");
    }
}

#[tokio::test]
async fn include_cannot_leave_its_directory_but_may_follow_a_link_within() {
    let elsewhere = Directory::new();
    let secret = elsewhere.write("secret", "hunter2");
    let relative = format!("../{}/secret", elsewhere.path().file_name().expect("a name").display());

    for name in [secret.to_str().expect("UTF-8"), &relative, "link"] {
        let mut fixture = with_files(&format!("{{% include '{name}' ignore missing %}}"), &[]);
        symlink(&secret, fixture.path("link")).expect("a new link");
        reload(&mut fixture);
        assert!(error_of(&fixture).await.contains("outside the template's directory"), "{name}");
    }

    // Kubernetes mounts the files of a ConfigMap like this.
    let mut fixture = with_files("{% include 'link' %}", &[("parts/real", "text")]);
    symlink("parts/real", fixture.path("link")).expect("a new link");
    reload(&mut fixture);
    assert_eq!((fixture.update().await, fixture.read("out")), (Ok(true), "text".into()));
}

#[tokio::test]
async fn template_that_is_a_link_includes_the_files_beside_its_target() {
    let mut fixture =
        with_files("unused", &[("parts/main", "{% include 'other' %}"), ("parts/other", "text")]);
    fs::remove_file(fixture.path("in")).expect("our file");
    symlink("parts/main", fixture.path("in")).expect("a new link");
    reload(&mut fixture);
    assert_eq!((fixture.update().await, fixture.read("out")), (Ok(true), "text".into()));
}

#[tokio::test]
async fn includes_that_multiply_end_at_a_limit() {
    let many = |name: &str| format!("{{% include '{name}' %}}").repeat(100);
    for (last, limit) in [(String::new(), "1000 includes"), ("x".repeat(1 << 20), "16 MiB")] {
        let fixture = with_files(&many("a"), &[("a", &many("b")), ("b", &last)]);
        assert!(error_of(&fixture).await.contains(limit));
    }
}
