//! What DNS clients and resolvers expect of the DNS server.
