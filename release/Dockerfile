# An image that contains only the static program `serf`: no shell, no C library. `release/build` builds it.
FROM scratch
LABEL org.opencontainers.image.title="Serfdom" org.opencontainers.image.licenses="MIT OR Apache-2.0"
COPY serf /bin/serf
# The empty directory /var/lib/serf. A volume that is mounted there gets its owner, and its mode for `--user`.
COPY --chown=65534:65534 state /var/lib
# As a volume, it is writable with `--read-only` too.
VOLUME /var/lib/serf
ENV SERF_DATA_DIR=/var/lib/serf
# A number, because the image has no list of users. The agent needs no privileges.
USER 65534:65534
# The agent and the health check then read the same SERF_RPC_ADDR and SERF_RPC_AUTH.
ENV SERF_CONFIG_ENV=true
# For gossip. Commands stay in the container: docker exec NAME serf members
EXPOSE 7946/tcp 7946/udp
# `docker stop` makes the node leave its cluster.
STOPSIGNAL SIGINT
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s CMD ["serf", "info"]
ENTRYPOINT ["serf"]
CMD ["agent"]
