# The Quorate container image. Build it from the repository root:
#   docker build -f cluster/compose/Dockerfile -t quorate --build-arg BUILD_COMMIT=$(git rev-parse --short HEAD) .
# That compiles an optimized binary, which takes about an hour on two cores. With `--build-arg ORIGIN=dist`, it takes the
# binary from the tar file of `make dist` instead.
# With `--target etcd`, it builds a replacement for etcd's image instead.
ARG ORIGIN=source

# These two only choose a base: Docker's legacy builder also runs the stages that are not used.
FROM rust:1.95-bookworm AS source
FROM debian:bookworm-slim AS dist

# The workspace without its code. It changes only with the manifests, so the dependencies below stay cached.
FROM ${ORIGIN} AS skeleton
ARG ORIGIN
WORKDIR /source
COPY . .
RUN cluster/compose/binary.sh "$ORIGIN" skeleton /skeleton

FROM ${ORIGIN} AS build
ARG ORIGIN
RUN [ "$ORIGIN" = dist ] || { apt-get update \
    && apt-get install -y --no-install-recommends cmake g++ libclang-dev make python3 \
    && rm -rf /var/lib/apt/lists/*; }
WORKDIR /source
COPY --from=skeleton /skeleton .
RUN [ "$ORIGIN" = dist ] || scripts/release.sh --locked --bin quorate
# .dockerignore admits only what the build reads.
COPY . .
# The commit that `quorate version` reports; the Git history is not copied.
ARG BUILD_COMMIT
RUN cluster/compose/binary.sh "$ORIGIN" binary /out/quorate

FROM debian:bookworm-slim AS runtime
# CA certificates for connecting to object stores.
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --system --uid 10001 --home-dir /var/lib/quorate quorate \
    && install -d -o quorate -g quorate -m 0750 \
        /var/lib/quorate /var/lib/quorate-objects /etc/quorate /etc/quorate/certs
COPY --from=build /out/quorate /usr/bin/quorate
# The paths of etcd's image. Health checks written for etcd run etcdctl.
COPY --from=quay.io/coreos/etcd:v3.5.16 /usr/local/bin/etcdctl /usr/local/bin/etcdctl
RUN ln -s /usr/bin/quorate /usr/local/bin/etcd
ARG BUILD_COMMIT
ARG SOURCE_URL
LABEL org.opencontainers.image.title="Quorate" \
    org.opencontainers.image.description="A Raft-replicated metadata service for Milvus and a replacement for etcd v3" \
    org.opencontainers.image.version="0.3.0" \
    org.opencontainers.image.revision="$BUILD_COMMIT" \
    org.opencontainers.image.source="$SOURCE_URL" \
    org.opencontainers.image.licenses="Apache-2.0"

# Like etcd's image, this one has no entrypoint and runs as root, which owns the volumes of existing deployments.
FROM runtime AS etcd
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]

# The default image, so it must be the last stage.
FROM runtime AS quorate
# A numeric user lets Kubernetes verify that it is not root.
USER 10001
# Client, peer, health and metrics, etcd API, data node, data node health and metrics.
EXPOSE 13333 13334 9091 2379 21124 21125
ENTRYPOINT ["/usr/bin/quorate"]
CMD ["--help"]
