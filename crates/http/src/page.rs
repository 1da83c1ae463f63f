//! The web page. Its files contain no data of the cluster, so they need no token. Its scripts use the API.

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::{Html, IntoResponse};
use axum::routing::get;
use serfdom_support::text::quote;

use crate::connection::Context;
use crate::error::ApiResult;

/// Names, tags and payloads come from peers. Even after a mistake in the page, the browser runs none of them: it
/// takes no text as markup, and no response of the API has the content type of a script.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
    trusted-types 'none'";

macro_rules! embed {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("page/", $name)))),*] };
}

/// The names and contents of the scripts and style sheets.
const FILES: &[(&str, &str)] = embed![
    "api.js",
    "cluster.js",
    "connection.js",
    "dialog.js",
    "dom.js",
    "forms.js",
    "frame.js",
    "main.js",
    "maintenance.js",
    "map.js",
    "parts.js",
    "problems.js",
    "rights.js",
    "router.js",
    "store.js",
    "text.js",
    "timeline.js",
    "windows.js",
    "styles/base.css",
    "styles/states.css",
    "styles/views.css",
    "views/activity.js",
    "views/help.js",
    "views/login.js",
    "views/member.js",
    "views/members.js",
    "views/overview.js",
    "views/problems.js",
    "views/send.js",
    "views/service.js",
    "views/services.js",
    "views/values.js",
    "views/versions.js",
];

pub(crate) fn routes() -> Router {
    Router::new().route("/", get(index)).route("/page/{*name}", get(file))
}

async fn index(cx: Context) -> impl IntoResponse {
    let page = include_str!("page/index.html").replace("{{access}}", &cx.auth().to_string());
    ([(CONTENT_SECURITY_POLICY, POLICY)], Html(page))
}

async fn file(Path(name): Path<String>) -> ApiResult {
    let Some((_, content)) = FILES.iter().find(|(known, _)| *known == name) else {
        return Err((StatusCode::NOT_FOUND, format!("the web page has no file {}", quote(name.as_bytes()))));
    };

    let content_type = match name.rsplit_once('.') {
        Some((_, "css")) => "text/css; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    };
    Ok(([(CONTENT_TYPE, content_type)], *content).into_response())
}
