# The broker with Kafka's tools: docker build -t strandline .
#
# BINARY=package takes the binary that config/linux/package has put into target/package instead of building one.
ARG BINARY=build
ARG MINIO_IMAGE=minio-source
ARG VERSITYGW_IMAGE=versitygw-source

FROM rust:1.100.1-slim-bookworm AS build
RUN apt-get update \
    && apt-get install -y --no-install-recommends cmake g++ lld make perl pkg-config zlib1g-dev \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
# What `strandline --version` names: --build-arg STRANDLINE_COMMIT=$(git rev-parse --short=12 HEAD).
ARG STRANDLINE_COMMIT=
RUN cargo build --profile dist --locked -p strandline-cli && strip -o /strandline target/dist/strandline

FROM scratch AS package
COPY target/package/strandline-* /strandline

FROM ${BINARY} AS binary

# The binary alone, for config/linux/package on a machine with a newer C library.
FROM scratch AS export
COPY --from=binary /strandline /strandline

# For S3: root certificates, without the tools that keep them.
FROM debian:bookworm-slim AS certificates
RUN [ -e /etc/ssl/certs/ca-certificates.crt ] || { apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates; }

# The S3 servers of the compose files, built from pinned sources: MinIO has withdrawn its images.
FROM golang:1.27-bookworm AS go
ENV CGO_ENABLED=0 GOTOOLCHAIN=auto

FROM go AS minio-build
RUN go install github.com/minio/minio@v0.0.0-20260212201848-7aac2a2c5b7c

FROM debian:bookworm-slim AS minio-source
COPY --from=minio-build /go/bin/minio /usr/local/bin/
ENTRYPOINT ["minio"]

FROM ${MINIO_IMAGE} AS minio

FROM go AS versitygw-build
RUN go install github.com/versity/versitygw/cmd/versitygw@v1.12.0

FROM debian:bookworm-slim AS versitygw-source
COPY --from=versitygw-build /go/bin/versitygw /usr/local/bin/
ENTRYPOINT ["versitygw"]

FROM ${VERSITYGW_IMAGE} AS versitygw

FROM debian:bookworm-slim
COPY --from=certificates /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=binary /strandline /usr/local/bin/strandline
# A runtime gives an arbitrary uid the group root.
RUN strandline tools install /usr/local/bin >/dev/null \
    && groupadd --system --gid 1000 strandline \
    && useradd --system --uid 1000 --gid strandline --home-dir /var/lib/strandline strandline \
    && install -d -o strandline -g root -m 770 /var/lib/strandline /var/lib/strandline/data
COPY config/container.properties /etc/strandline/server.properties
# By number: with a name, Compose 2.40.1 cannot pass secrets, and Kubernetes cannot verify runAsNonRoot.
USER 1000
WORKDIR /var/lib/strandline
VOLUME /var/lib/strandline
EXPOSE 9092 9093 9644
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s --retries=3 CMD ["strandline", "health"]
# A broker hands over what it leads before it ends.
STOPSIGNAL SIGTERM
ENTRYPOINT ["strandline"]
CMD ["server", "/etc/strandline/server.properties"]
