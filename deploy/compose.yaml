# The service of kubernetes/deployment-dns.yaml for Docker Compose (docs/operations/containers.md). In the root of a checkout:
#
#   export RAPID_SECRET="$(openssl rand -hex 32)"
#   docker compose -f deploy/compose.yaml up --build --scale shop=3
services:
  shop:
    build: {context: .., dockerfile: deploy/Containerfile}
    entrypoint: [tini, --, python, /opt/example/replica.py]
    environment:
      # Docker resolves the name of a service to all its running containers
      RAPID_SEED_DNS: shop:7400
      RAPID_WITNESS: "true"
      RAPID_WITNESS_WAIT: 14s
      RAPID_CLUSTER_NAME: shop
      RAPID_SECRET: ${RAPID_SECRET:?give all replicas one secret, such as the output of openssl rand -hex 32}
    restart: always
    # a leave can take 20 s, and Docker's default is 10 s
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
