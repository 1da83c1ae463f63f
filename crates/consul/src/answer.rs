//! Encoded results.

use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, HeaderValue};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::revision::{Basis, Hashes, Revision};

/// The usual number of headers of a response.
const HEADERS: usize = 9;

/// An encoded result. Clones share the body.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    status: StatusCode,
    content_type: Option<&'static str>,
    body: Bytes,
    /// Differs between results that need different indexes.
    hash: u64,
}

/// An answer with its index.
#[derive(Clone)]
pub(crate) struct Indexed {
    pub(crate) revision: Revision,
    pub(crate) answer: Answer,
}

impl Answer {
    pub(crate) fn json(value: &impl Serialize, is_pretty: bool) -> Self {
        let mut body = Vec::new();
        let written = if is_pretty {
            let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
            let mut output = serde_json::Serializer::with_formatter(&mut body, formatter);
            value.serialize(&mut output).map(|()| body.push(b'\n'))
        } else {
            serde_json::to_writer(&mut body, value)
        };
        written.expect("the objects have string keys");

        Self::new(StatusCode::OK, Some("application/json"), body.into_boxed_slice().into())
    }

    /// Other members write these bytes, so a browser must not render them.
    pub(crate) fn raw(body: Bytes) -> Self {
        Self::new(StatusCode::OK, Some("application/octet-stream"), body)
    }

    pub(crate) fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, None, Bytes::new())
    }

    /// Makes the index also follow something that the body does not show.
    pub(crate) fn also_following(self, other: &Self) -> Self {
        Self { hash: xxh3_64_with_seed(&other.hash.to_le_bytes(), self.hash), ..self }
    }

    /// Gives an index to an answer whose body does not show it.
    pub(crate) fn after(self, basis: Basis) -> Indexed {
        Indexed { revision: basis.revise(Hashes { content: self.hash, writes: 0 }), answer: self }
    }

    /// The length of the body in bytes.
    pub(crate) fn size(&self) -> usize {
        self.body.len()
    }

    fn new(status: StatusCode, content_type: Option<&'static str>, body: Bytes) -> Self {
        let hash = xxh3_64_with_seed(&body, status.as_u16().into());
        Self { status, content_type, body, hash }
    }
}

impl IntoResponse for Answer {
    fn into_response(self) -> Response {
        let mut response = (self.status, Body::from(self.body)).into_response();
        response.headers_mut().reserve(HEADERS);
        if let Some(content_type) = self.content_type {
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        }
        response
    }
}
