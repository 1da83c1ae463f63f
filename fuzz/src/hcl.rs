//! The agent's parser for HCL.

#[path = "../../crates/config/src/consul/hcl/mod.rs"]
mod syntax;

/// Input: a file in HCL. All places lie in the text and in order, and a comment before it changes nothing.
pub fn hcl(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let items = match syntax::parse(&text) {
        Ok(items) => items,
        Err(error) => return assert!(text.is_char_boundary(error.offset), "{}", error.problem),
    };

    let mut offsets = Vec::new();
    for item in &items {
        offsets.push(item.offset);
        offsets.extend(item.values.iter().map(|(offset, _)| *offset));
    }
    assert!(offsets.is_sorted() && offsets.iter().all(|offset| text.is_char_boundary(*offset)));

    let commented = syntax::parse(&format!("/* \" {{ */{text}")).expect("it is valid without the comment");
    assert!(commented.iter().map(|item| &item.key).eq(items.iter().map(|item| &item.key)));
}

pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let seeds = [
        ("blocks", "service { name = \"web\", tagged_addresses \"lan\" { port = 0x50 } } # a\n// b\n/* c */"),
        ("lists", "checks = [{ a-b = [-1.5e3, 010, true] }, {},]"),
        ("texts", "a = \"\\u00e4\\x41\\101${b(\"c\")}\"\nd = <<-END\r\n  e\r\n  END\r\n"),
        ("unclosed", "a { b = [<<END\n"),
    ];
    seeds.map(|(name, text)| (name.to_owned(), text.into())).into()
}
