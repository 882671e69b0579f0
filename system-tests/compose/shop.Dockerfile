# The application of the guide as an image, for compose_test.py. The program must run on Debian 12.
#
#   cargo build --release --example shop
#   docker build -f system-tests/compose/shop.Dockerfile -t concord-shop target/release/examples

ARG BASE=concord
FROM $BASE
COPY shop /usr/local/bin/shop
# An application rejects the settings of the program's listeners. An empty variable counts as not set.
ENV CONCORD_HTTP_LISTEN="" \
    SHOP_LISTEN=0.0.0.0:4000
HEALTHCHECK NONE
ENTRYPOINT ["shop"]
