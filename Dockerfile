# Builds Skylark and its playground from source. The image runs as a non-root user and needs no capabilities:
#   docker build -t skylark .
#   docker run --cap-drop ALL --read-only -v skylark:/data -p 127.0.0.1:9000:9000 \
#     skylark up --dir /data --front-door 127.0.0.1:9000 --front-door-listen 0.0.0.0:9000 --insecure
# For production use, see docs/operate/deploy.md.
FROM node:26-bookworm-slim AS node

FROM rust:1.100-slim-bookworm AS build
# Only the playground's build needs Node.js. Debian 12's own version is too old.
COPY --from=node /usr/local/bin/node /usr/local/bin/node
COPY --from=node /usr/local/lib/node_modules/npm /usr/local/lib/node_modules/npm
RUN ln -s ../lib/node_modules/npm/bin/npm-cli.js /usr/local/bin/npm && rustup target add wasm32-unknown-unknown
WORKDIR /src
COPY . .
RUN cargo xtask install --root /out

FROM debian:bookworm-slim
RUN useradd --system --uid 10001 --user-group skylark && install -d -o skylark -g skylark /data
# The root certificates, for tokenJwks and bridges.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/bin/skylark /usr/local/bin/skylark
USER 10001:10001
VOLUME /data
EXPOSE 8081 9876 10909 10911
STOPSIGNAL SIGTERM
# A port that enforces TLS also answers this request, if it comes from loopback.
HEALTHCHECK --start-period=30s CMD ["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/${PORT:-10911} && printf 'GET /readyz HTTP/1.0\\r\\n\\r\\n' >&3 && grep -q '^HTTP/1.1 200 ' <&3"]
ENTRYPOINT ["skylark"]
CMD ["up", "--dir", "/data"]
