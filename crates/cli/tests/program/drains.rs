//! A drain across reloads and restarts.
