//! They are outside `hcl`, because the fuzz target includes that folder.

use serde_json::{Value, json};
use serfdom_proto::swim::Rng;

use super::hcl::parse;

/// The value of an element of a list.
fn value(written: &str) -> Value {
    let items = parse(&format!("a = [{written}]"));
    items.unwrap_or_else(|error| panic!("{written}: {error:?}")).remove(0).values.remove(0).1
}

#[test]
fn values_have_the_meaning_that_consul_gives_them() {
    for (written, expected) in [
        ("[0, -7, 0x1e, 010, 1.5, .5, 1e2, true,,]", json!([0, -7, 30, 8, 1.5, 0.5, 100.0, true])),
        (r#""\x41\101\u00e4\xc3\xa4\U0001F600\t\"\\\xff""#, json!("AAää😀\t\"\\\u{fffd}")),
        (r#""${a("\n", {})} $${b} # c""#, json!(r#"${a("\n", {})} $${b} # c"#)),
        ("<<E\r\n a\\n\r\nxE\r\n  E\r\n", json!(" a\\n\nxE\n  ")),
        ("<<-E\n   a\n  b\n  E\n", json!(" a\nb\n")),
        ("<<-E\n   a\n b\n  E\n", json!("   a\n b\n")),
        ("{a-b.c = 1 a-b.c = 2, l = [1] l = [2]}", json!({"a-b.c": 2, "l": [1, 2]})),
        (r#"{b "x" y {} b = {}}"#, json!({"b": [{"x": [{"y": [{}]}]}, {}]})),
    ] {
        assert_eq!(value(written), expected, "{written}");
    }
}

#[test]
fn error_has_the_place_of_its_cause() {
    for (before, after, cause) in [
        ("a ", "{ b = 1", "block does not end"),
        ("a = ", "[1,", "list does not end"),
        ("a = ", "\"b\nc\"", "text does not end"),
        ("a = ", "<<E\nb\n", "text does not end"),
        ("a = \"", "${b\"", "${ does not end"),
        ("", "/*/", "comment does not end"),
        ("a = \"C:", "\\Users\"", "backslash"),
        ("a = ", "10s", "double quotes"),
        ("a = ", "web", "double quotes"),
        ("a = ", "“web”", "straight"),
        ("a = [1 ", "2]", "comma"),
        ("a", ": 1", "KEY = VALUE"),
        ("a b ", "= 1", "KEY = VALUE"),
        ("a {}", "}", "a key"),
    ] {
        let error = parse(&format!("{before}{after}")).expect_err(after);
        assert!(
            error.offset == before.len() && error.problem.to_string().contains(cause),
            "{after}: {error:?}"
        );
    }
}

#[test]
fn size_and_nesting_are_limited() {
    let problem = |text: String| parse(&text).expect_err("it exceeds a limit").problem.to_string();

    assert!(parse(&("a {".repeat(64) + &"}".repeat(64))).is_ok());
    for (start, level) in [("", "a {"), ("", "a "), ("a = ", "["), ("", "a = [{")] {
        assert!(problem(start.to_owned() + &level.repeat(100_000)).contains("64 levels"), "{level}");
    }
    assert!(problem(" ".repeat((4 << 20) + 1)).contains("split it"));
}

fn pick<'a>(rng: &mut Rng, choices: &[&'a str]) -> &'a str {
    choices[rng.below(choices.len())]
}

/// A random value, and one of its spellings.
fn random(rng: &mut Rng, depth: usize) -> (Value, String) {
    let space = pick(rng, &[" ", "\n", "\r\n\t", " # \" {\n", "// ]\n", "/* ä\n} */"]);
    let number = rng.next_u32();

    let (value, written) = match rng.below(if depth == 0 { 4 } else { 8 }) {
        0 => (json!(number), format!("{number:#x}")),
        1 => (json!(-i64::from(number)), format!("-{number}")),
        2 => (json!(format!("\"{number}\n")), format!("<<-END\n\t\"{number}\n\tEND\n")),
        3 => {
            let text: String = (0..rng.below(6))
                .map(|_| pick(rng, &["ä", "\"", "\\", "\n", "#", "${x}", "\u{1}"]))
                .collect();
            (json!(text), json!(text).to_string())
        }
        4 => {
            let (values, texts): (Vec<_>, Vec<_>) = (0..rng.below(4)).map(|_| random(rng, depth - 1)).unzip();
            (json!(values), format!("[{}{}]", texts.join(","), pick(rng, &["", ","])))
        }
        _ => {
            let mut object = json!({});
            let mut items = Vec::new();
            for key in &["a", "b-2", "_ü.x"][rng.below(4)..] {
                let (value, written) = random(rng, depth - 1);
                let equals = if value.is_object() { pick(rng, &["", "="]) } else { "=" };
                let quote = pick(rng, &["", "\""]);

                items.push(format!("{quote}{key}{quote}{equals}{written}"));
                object[key] = if value.is_object() { json!([value]) } else { value };
            }
            (object, format!("{{{}}}", items.join(pick(rng, &["", ","]))))
        }
    };
    (value, format!("{space}{written}{space}"))
}

#[test]
fn each_spelling_of_a_random_value_is_read_back() {
    let mut rng = Rng::from_seed([1; 32]);
    for _ in 0..2000 {
        let (expected, written) = random(&mut rng, 4);
        assert_eq!(value(&written), expected, "{written}");
    }
}

#[test]
fn damaged_text_is_read_or_has_an_error_inside_it() {
    let mut rng = Rng::from_seed([2; 32]);
    for _ in 0..5000 {
        let mut bytes = format!("a = {}", random(&mut rng, 3).1).into_bytes();
        let start = rng.below(bytes.len());
        let end = start + rng.below(bytes.len() - start + 1);
        bytes.splice(
            start..end,
            pick(&mut rng, &["", "\"", "\\", "\\U", "<<", "${", "/*", "-", "0x", "ä"]).bytes(),
        );

        let text = String::from_utf8_lossy(&bytes);
        if let Err(error) = parse(&text) {
            assert!(text.is_char_boundary(error.offset), "{text}: {error:?}");
        }
    }
}
