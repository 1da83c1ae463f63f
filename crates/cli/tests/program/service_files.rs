//! service_files
