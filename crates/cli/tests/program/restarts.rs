//! What a cluster and a restarted agent know of each other.
