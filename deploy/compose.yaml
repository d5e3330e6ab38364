# Three servers, each with a NameServer and a node of a Raft group. `skylark config init` writes their settings to
# secrets/. See docs/operate/deploy.md.
name: skylark

x-server: &server
  image: skylark
  # Build the image from the repository's Dockerfile. An image of this name in a public registry is not Skylark's.
  pull_policy: never
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # A graceful shutdown takes at most 30 s.
  stop_grace_period: 40s
  # The image's health check requests the broker's /readyz.
  healthcheck:
    interval: 5s
    start_period: 10m
  # The credentials for `docker compose exec broker-0 skylark ...`.
  env_file: [secrets/admin.env]
  command: [up, --config=/etc/skylark/broker.conf, --dir=/data]

x-settings: &settings
  # The address that clients outside this network use.
  SKYLARK_FRONT_DOOR: 127.0.0.1:8443
  # This overrides admin.env, which has the file's path on the Docker host.
  SKYLARK_TLS_CLIENT_TRUST_CERT_PATH: /etc/skylark/ca.pem

services:
  broker-0:
    <<: *server
    environment: {<<: *settings, SKYLARK_BROKER_IP1: broker-0}
    volumes: ["broker-0:/data", "./secrets/server:/etc/skylark:ro"]

  broker-1:
    <<: *server
    environment: {<<: *settings, SKYLARK_BROKER_IP1: broker-1}
    volumes: ["broker-1:/data", "./secrets/server:/etc/skylark:ro"]

  broker-2:
    <<: *server
    environment: {<<: *settings, SKYLARK_BROKER_IP1: broker-2}
    volumes: ["broker-2:/data", "./secrets/server:/etc/skylark:ro"]

  front-door:
    image: haproxy:3.2-alpine
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    depends_on: [broker-0, broker-1, broker-2]
    command: [haproxy, -f, /etc/haproxy.cfg]
    ports: ["127.0.0.1:8443:8443"]
    volumes: ["./haproxy.cfg:/etc/haproxy.cfg:ro"]

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - prometheus:/prometheus
      - ./monitoring:/etc/prometheus:ro
      - ./secrets/ca.pem:/etc/skylark/ca.pem:ro
      - ./secrets/prometheus.password:/etc/skylark/prometheus.password:ro

volumes:
  broker-0:
  broker-1:
  broker-2:
  prometheus:
