# Two NameServers and a Raft group of three brokers, with authentication and TLS. See docs/operate/deploy.md.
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
  # The image's health check requests /readyz on the port in the PORT variable.
  healthcheck:
    interval: 5s
    start_period: 10m

x-broker: &broker
  <<: *server
  # Any order works, but this one lets the brokers register without retrying.
  depends_on: [namesrv-0, namesrv-1]
  # The credentials for `docker compose exec broker-0 skylark ...`.
  env_file: [secrets/admin.env]
  command: [broker, --config=/etc/skylark/security.conf, --dir=/data, "--listen=0.0.0.0:10911"]

x-broker-settings: &broker-settings
  NAMESRV_ADDR: namesrv-0:9876;namesrv-1:9876
  SKYLARK_BROKER_NAME: broker-a
  SKYLARK_CREATE_CATALOG: "true"
  SKYLARK_ENABLE_DLEGER_COMMIT_LOG: "true"
  SKYLARK_D_LEGER_GROUP: broker-a
  SKYLARK_D_LEGER_PEERS: n0-broker-0:40911;n1-broker-1:40911;n2-broker-2:40911
  # The address that clients outside this network use.
  SKYLARK_FRONT_DOOR: 127.0.0.1:8443
  SKYLARK_TLS_ENABLE: "true"
  SKYLARK_TLS_CLIENT_TRUST_CERT_PATH: /etc/skylark/ca.pem

services:
  # --origin makes a NameServer accept HTTP requests for its host name, such as Prometheus's.
  # --relay-tls lets it pass the calls of gRPC clients to the brokers.
  namesrv-0:
    <<: *server
    command:
      - namesrv
      - --config=/etc/skylark/security.conf
      - --dir=/data
      - --listen=0.0.0.0:9876
      - --origin=https://namesrv-0:9876
      - --relay-tls
      - --relay-tls-ca=/etc/skylark/ca.pem
    environment:
      PORT: "9876"
    volumes: ["namesrv-0:/data", "./secrets/server:/etc/skylark:ro"]

  namesrv-1:
    <<: *server
    command:
      - namesrv
      - --config=/etc/skylark/security.conf
      - --dir=/data
      - --listen=0.0.0.0:9876
      - --origin=https://namesrv-1:9876
      - --relay-tls
      - --relay-tls-ca=/etc/skylark/ca.pem
    environment:
      PORT: "9876"
    volumes: ["namesrv-1:/data", "./secrets/server:/etc/skylark:ro"]

  broker-0:
    <<: *broker
    environment: {<<: *broker-settings, SKYLARK_BROKER_IP1: broker-0, SKYLARK_D_LEGER_SELF_ID: n0}
    volumes: ["broker-0:/data", "./secrets/server:/etc/skylark:ro"]

  broker-1:
    <<: *broker
    environment: {<<: *broker-settings, SKYLARK_BROKER_IP1: broker-1, SKYLARK_D_LEGER_SELF_ID: n1}
    volumes: ["broker-1:/data", "./secrets/server:/etc/skylark:ro"]

  broker-2:
    <<: *broker
    environment: {<<: *broker-settings, SKYLARK_BROKER_IP1: broker-2, SKYLARK_D_LEGER_SELF_ID: n2}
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
  namesrv-0:
  namesrv-1:
  broker-0:
  broker-1:
  broker-2:
  prometheus:
