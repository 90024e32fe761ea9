# Three identical nodes on PostgreSQL. `docker compose up --build` starts them, and
# `docker compose ps` shows the ports that they have on this host.
services:
  service:
    build:
      context: .
      additional_contexts: { greenroom: @CHECKOUT@ }
    environment:
      # The whole configuration of the cluster. `sslmode=disable` suits a network within one host.
      # Beyond that, use `sslmode=verify-full&sslrootcert=FILE`.
      GREENROOM__POSTGRES__URL: postgres://postgres:development@postgres/postgres?sslmode=disable
    deploy:
      replicas: 3
    ports:
      - 127.0.0.1::8080
      - 127.0.0.1::9080
    read_only: true
    restart: unless-stopped
    # Covers the running requests and the handoff of the shards.
    stop_grace_period: 90s
    depends_on:
      postgres: { condition: service_healthy }

  postgres:
    image: postgres:17
    environment:
      POSTGRES_PASSWORD: development
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      # Over TCP, because the image first runs a temporary server on the Unix socket.
      test: [CMD, pg_isready, --host=127.0.0.1]
      interval: 1s
      retries: 60

volumes:
  data:
