# The program is static, so the image needs nothing else. ./up builds it.
FROM scratch
COPY hello /hello
USER 65534:65534
ENTRYPOINT ["/hello"]
