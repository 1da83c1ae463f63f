//! What HTTP clients and proxies expect of the HTTP API.
