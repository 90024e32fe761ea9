FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
# Greenroom is a path dependency, so the build gets it as a second context. @CHECKOUT_ONLY@
COPY --from=greenroom [".", @CHECKOUT@]
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo build --release && install -s target/release/@NAME@ /service
# The command needs only the node's environment: `kubectl exec POD -- greenroom status`.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo install --locked --target-dir /src/target/command --root /command @COMMAND@

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /service /command/bin/greenroom /usr/local/bin/
# Numeric, so that Kubernetes can verify `runAsNonRoot`.
USER 10001:10001
ENV SERVICE_HTTP=0.0.0.0:8080 SERVICE_MONITOR=0.0.0.0:9080 GREENROOM__CLUSTER__NAME=@NAME@
EXPOSE 8080 9080
# The exec form, so that the service receives SIGTERM and leaves the cluster gracefully.
ENTRYPOINT ["/usr/local/bin/service"]
