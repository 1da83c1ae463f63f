//! `exec=COMMAND`: the addresses that a command prints.

use std::time::Duration;

use serfdom::address::ip;
use serfdom::text::{decode, is_blank};
use serfdom::{AddressError, JoinAddress};
use serfdom_support::shell;
use serfdom_support::text::logged_name;

use super::is_host_name;

/// Maximum size of the output, in bytes. It holds 20,000 addresses of IPv6.
const OUTPUT_MAX: usize = 1 << 20;

/// Why a command has given no address.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoAddress {
    #[error(transparent)]
    Failed(#[from] shell::CommandError),
    #[error("the command printed no address")]
    Empty,
    #[error("the command printed no valid address: {0}")]
    Invalid(String),
}

/// Runs a command, and returns at least one address. `name` is for the warning about invalid lines.
pub(super) async fn run(name: &str, script: &str, limit: Duration) -> Result<Vec<String>, NoAddress> {
    let output = shell::output(script, limit, OUTPUT_MAX).await?;

    let Listing { addresses, first_error, invalid_lines } = Listing::parse(&output);
    match first_error {
        None if addresses.is_empty() => Err(NoAddress::Empty),
        Some(error) if addresses.is_empty() => Err(NoAddress::Invalid(error)),
        Some(error) => {
            log::warn!(target: "agent", "seed source {name}: {error}; ignored_lines={invalid_lines}");
            Ok(addresses)
        }
        None => Ok(addresses),
    }
}

/// The content of a command's output.
#[derive(Default)]
struct Listing {
    addresses: Vec<String>,
    first_error: Option<String>,
    invalid_lines: usize,
}

impl Listing {
    /// One invalid word rejects its line. Otherwise the other words of an error message would count as host names.
    fn parse(output: &[u8]) -> Self {
        let mut listing = Self::default();
        let text = decode(output).text.replace("\r\n", "\n");
        for (index, line) in text.split(['\n', '\r']).enumerate() {
            let content = line.split_once('#').map_or(line, |(content, _comment)| content);
            let words = content.split(is_separator).filter(|word| !word.is_empty());

            if let Some(invalid) = words.clone().find(|word| !is_address(word)) {
                let describe = || {
                    let word = logged_name(invalid.as_bytes());
                    format!("line {} has '{word}', which is not HOST or HOST:PORT", index + 1)
                };
                listing.first_error.get_or_insert_with(describe);
                listing.invalid_lines += 1;
            } else {
                listing.addresses.extend(words.map(str::to_owned));
            }
        }
        listing
    }
}

fn is_separator(character: char) -> bool {
    is_blank(character) || character == ',' || character == ';'
}

fn is_address(word: &str) -> bool {
    let parsed: Result<JoinAddress, AddressError> = word.parse();
    parsed.is_ok_and(|address| is_host_name(&address.host) || matches!(ip(&address.host), Ok(Some(_))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_separated_by_any_white_space() {
        let text = "\u{feff}10.0.0.1\t\"10.0.0.2\"  a.test:1\r\n\r\n[::1]:2 fe80::1%3\rweb/10.0.0.3";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();

        for output in [text.as_bytes(), &utf16] {
            let listing = Listing::parse(output);
            let expected = ["10.0.0.1", "\"10.0.0.2\"", "a.test:1", "[::1]:2", "fe80::1%3", "web/10.0.0.3"];
            assert_eq!(listing.addresses, expected);
            assert_eq!(listing.first_error, None);
        }
    }

    #[test]
    fn comments_commas_and_semicolons_are_allowed() {
        let listing = Listing::parse(b"# The seeds: two racks\na # rack 1\n#b\nc,d; e,\n");
        assert_eq!(listing.addresses, ["a", "c", "d", "e"]);
        assert_eq!(listing.first_error, None);
    }

    #[test]
    fn invalid_line_is_named_and_the_others_count() {
        for word in ["Error:", "10.0.5", "10.0.0.0/24", "a|b", "[\"a\"]", "exec=/id", "exec=id", "dnssrv+a"] {
            let listing = Listing::parse(format!("a\n\nb {word}\nc\n{{\n").as_bytes());

            assert_eq!(listing.addresses, ["a", "c"], "{word}");
            assert_eq!(listing.invalid_lines, 2);
            let error = format!("line 3 has '{word}', which is not HOST or HOST:PORT");
            assert_eq!(listing.first_error, Some(error));
        }
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn each_failure_has_its_reason() {
        for (script, reason) in [
            ("echo 10.0.0.1; echo no credentials >&2; exit 3", "exit status 3: no credentials"),
            ("echo; echo 10.0.0.1 >&2", "the command printed no address"),
            ("echo '{'", "the command printed no valid address: line 1 has '{'"),
            ("yes 10.0.0.1", "killed after more than 1048576 bytes of output"),
        ] {
            let error = run("test", script, Duration::from_secs(60)).await.expect_err(script);
            assert!(error.to_string().starts_with(reason), "{script}: {error}");
        }
    }
}
