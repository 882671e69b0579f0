# docker build -f deploy/docker/Dockerfile -t concord .
#
# The image sets no `auth.mode`, and its node does not start until you choose one. To try one node:
#
#   docker run --detach --name concord -p 127.0.0.1:4000:4000 -v concord:/data -e CONCORD_AUTH_MODE=on concord
#   docker exec concord concord ready --wait 1m
#   docker exec concord cat /data/root-token
#
# With -p 127.0.0.1:2379:2379 -e CONCORD_ETCD_LISTEN=0.0.0.0:2379 it also serves clients of etcd.

# `cargo xtask publish pack-image` replaces this stage with the program of the release archive.
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
# Without debug information.
RUN CARGO_PROFILE_RELEASE_STRIP=debuginfo \
    cargo build --release --locked -p concord-server --bin concord

FROM debian:bookworm-slim
# Concord verifies trace collectors and S3 servers with these certificate authorities.
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
# The user has a fixed number, so that volumes keep their owner from one image to the next.
RUN useradd --system --uid 10001 --home-dir /data --shell /usr/sbin/nologin concord \
    && install -d -o concord -g concord -m 0700 /data
COPY --from=build /src/target/release/concord /usr/local/bin/concord
COPY --from=build /src/LICENSE-* /usr/share/doc/concord/
USER 10001:10001
ENV CONCORD_DATA_DIR=/data \
    CONCORD_HTTP_LISTEN=0.0.0.0:4000
VOLUME /data
EXPOSE 2379 4000 4100
STOPSIGNAL SIGTERM
# Asks http://127.0.0.1:4000. A node that serves HTTPS or listens elsewhere also needs, for this check,
# CONCORD_ENDPOINTS=https://NAME:PORT with a name of its certificate, and CONCORD_CA_CERT.
HEALTHCHECK --interval=10s --timeout=3s --start-period=30s \
    CMD ["concord", "ready", "--timeout", "2s"]
ENTRYPOINT ["concord"]
CMD ["start"]
