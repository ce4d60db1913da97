# A cluster of three members on one machine: run `docker compose up` in this directory. docs/deploy.md explains it.
# It has no TLS, so its ports are published only to this machine. They are the default endpoints of `quorate`.
# Other containers on its network can reach the peer ports, so `quorate auth enable` needs peer certificates.
# After you update the checkout, add --build. `docker compose down` keeps the data, unless you add --volumes.

x-member: &member
  image: quorate
  # The image is built here. No registry has it.
  pull_policy: never
  restart: unless-stopped
  # Longer than the member takes to stop.
  stop_grace_period: 15s
  read_only: true
  cap_drop: [ALL]

x-settings: &settings
  QUORATE_PEERS: quorate-1:7501,quorate-2:7501,quorate-3:7501
  # The health check uses this port, which answers even while a member waits for its peers.
  QUORATE_LISTEN_PROBES: "[::]:7601"

services:
  quorate-1:
    <<: *member
    # The other members use the image that is built here.
    build: { context: ../.., dockerfile: deploy/container/Containerfile }
    environment:
      <<: *settings
      QUORATE_ADVERTISE_PEER: quorate-1:7501
      QUORATE_ADVERTISE_CLIENT: quorate-1:7401
    ports: ["127.0.0.1:7401:7401"]
    volumes: ["data-1:/data"]

  quorate-2:
    <<: *member
    environment:
      <<: *settings
      QUORATE_ADVERTISE_PEER: quorate-2:7501
      QUORATE_ADVERTISE_CLIENT: quorate-2:7401
    ports: ["127.0.0.1:7402:7401"]
    volumes: ["data-2:/data"]

  quorate-3:
    <<: *member
    environment:
      <<: *settings
      QUORATE_ADVERTISE_PEER: quorate-3:7501
      QUORATE_ADVERTISE_CLIENT: quorate-3:7401
    ports: ["127.0.0.1:7403:7401"]
    volumes: ["data-3:/data"]

volumes:
  data-1:
  data-2:
  data-3:
