//! The attempts of a gRPC check: the call `Check` of the standard service `grpc.health.v1.Health`.

mod message;

use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use hyper::{HeaderMap, Request, StatusCode};
use percent_encoding::percent_decode;
use serfdom_support::text::logged_name;

use crate::dialect::Dialect;
use crate::endpoint::{Endpoint, InvalidAddress};
use crate::error::AttemptError;
use crate::http2;
use crate::response::SERVER_MESSAGE;
use crate::tls::Tls;
use crate::url::bracketed;

/// Maximum size of the body of a response, in bytes. The standard one has 7.
const BODY_MAX: usize = 16 << 10;
/// The header `grpc-timeout` has at most eight digits.
const TIMEOUT_MILLIS_MAX: u128 = 99_999_999;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrpcCheck {
    pub(crate) server: Endpoint,
    /// It is empty for the whole server.
    service: String,
    dialect: Dialect,
}

impl GrpcCheck {
    /// Parses `HOST:PORT` or `HOST:PORT/SERVICE`.
    pub fn parse(target: &str, tls: Option<Tls>, dialect: Dialect) -> Result<Self, InvalidAddress> {
        let (address, service) = target.split_once('/').unwrap_or((target, ""));
        Ok(Self { server: Endpoint::parse(address, tls)?, service: service.to_owned(), dialect })
    }

    /// The server receives `limit` as the deadline of the call.
    pub(crate) async fn attempt(&self, limit: Duration) -> Result<(), AttemptError> {
        let (sender, connection) = http2::open(&self.server).await?;
        let request = self.request(limit).map_err(AttemptError::ServerName)?;

        let result = http2::drive(connection, self.call(sender, request)).await;
        result.map_err(|error| http2::describe(&self.server, &error))?
    }

    fn request(&self, limit: Duration) -> hyper::http::Result<Request<()>> {
        let host = bracketed(self.server.server_name());
        let origin = match &self.server.tls {
            None => format!("http://{host}:{}", self.server.port),
            Some(tls) if tls.server_name.is_empty() => format!("https://{host}:{}", self.server.port),
            Some(_) => format!("https://{host}"),
        };

        Request::post(format!("{origin}/grpc.health.v1.Health/Check"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("user-agent", self.dialect.user_agent())
            .header("grpc-timeout", format!("{}m", limit.as_millis().clamp(1, TIMEOUT_MILLIS_MAX)))
            .body(())
    }

    /// The inner result is that of the response.
    async fn call(
        &self,
        sender: SendRequest<Bytes>,
        request: Request<()>,
    ) -> Result<Result<(), AttemptError>, h2::Error> {
        let (response, mut upload) = sender.ready().await?.send_request(request, false)?;
        upload.send_data(message::request(&self.service).into(), true)?;

        let (head, mut download) = response.await?.into_parts();
        if head.status != StatusCode::OK {
            return Ok(Err(AttemptError::NoGrpc(head.status)));
        }
        // A response without a message has its status in the headers.
        if head.headers.contains_key("grpc-status") {
            return Ok(self.result(&head.headers, &[]));
        }

        let mut body = Vec::new();
        while let Some(chunk) = download.data().await.transpose()? {
            if body.len() + chunk.len() > BODY_MAX {
                return Ok(Err(AttemptError::LargeGrpcResponse { max: BODY_MAX }));
            }
            body.extend_from_slice(&chunk);
        }

        let trailers = download.trailers().await?.unwrap_or_default();
        Ok(self.result(&trailers, &body))
    }

    fn result(&self, trailers: &HeaderMap, body: &[u8]) -> Result<(), AttemptError> {
        let code = trailers.get("grpc-status").and_then(|code| code.to_str().ok()?.parse::<u8>().ok());
        let mut error = match code {
            Some(0) => return health(body),
            Some(4) => "gRPC status 4: the call timed out".to_owned(),
            Some(5) => {
                format!("gRPC status 5: the server has no service '{}'", logged_name(self.service.as_bytes()))
            }
            Some(12) => "gRPC status 12: the server does not implement grpc.health.v1.Health".to_owned(),
            Some(code) => format!("gRPC status {code}"),
            None => "no gRPC response: it has no valid grpc-status".to_owned(),
        };

        let encoded = trailers.get("grpc-message").map(|text| text.as_bytes()).unwrap_or_default();
        if !encoded.is_empty() {
            let text: Vec<u8> = percent_decode(encoded).collect();
            error += &format!(": {SERVER_MESSAGE} '{}'", logged_name(&text));
        }
        Err(AttemptError::GrpcStatus(error))
    }
}

fn health(body: &[u8]) -> Result<(), AttemptError> {
    let name = match message::serving_status(body).ok_or(AttemptError::NoGrpcMessage)? {
        1 => return Ok(()),
        2 => "NOT_SERVING",
        3 => "SERVICE_UNKNOWN",
        _ => "UNKNOWN",
    };
    Err(AttemptError::NotServing(name))
}
