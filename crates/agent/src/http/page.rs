//! `/`: the web page. It contains no data of the cluster, so it needs no token. Its script uses the API.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::CONTENT_SECURITY_POLICY;
use axum::response::{Html, IntoResponse};
use base64ct::{Base64, Encoding};

use super::Api;
use super::error::ApiError;

const PAGE: &str = include_str!("page.html");

pub(super) async fn page(State(api): State<Arc<Api>>) -> Result<impl IntoResponse, ApiError> {
    let mut nonce = [0; 18];
    getrandom::fill(&mut nonce).map_err(|_| ApiError::unavailable("the system has no random numbers"))?;
    let nonce = Base64::encode_string(&nonce);
    // Names, tags and payloads come from peers. Even after a mistake in the page, the browser runs none of them.
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'"
    );
    let page = PAGE.replace("{{nonce}}", &nonce).replace("{{access}}", api.auth.access());
    Ok(([(CONTENT_SECURITY_POLICY, policy)], Html(page)))
}
