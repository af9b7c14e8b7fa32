# A site of three nodes and its broker, on one machine. The cluster key is in .env, which git and Docker ignore:
#   docker compose build
#   (set -C; umask 077; echo "MQRAFT_CLUSTER_KEY=$(docker run --rm mqraft keygen)" >.env)
#   docker compose up --detach
#   docker compose exec gw-1 mqraft status
name: mqraft

x-node: &node
  image: mqraft
  environment:
    MQRAFT_BROKER: mqtt://broker
    MQRAFT_CLUSTER: plant-a
    MQRAFT_CLUSTER_KEY: ${MQRAFT_CLUSTER_KEY-}
    MQRAFT_VOTERS: gw-1,gw-2,gw-3
  restart: always
  # A leader hands over before it ends.
  stop_grace_period: 90s

services:
  broker:
    image: eclipse-mosquitto:2
    # Without users: only containers of this file reach it.
    command: mosquitto -c /mosquitto-no-auth.conf
    restart: always

  # A node is called as its host.
  gw-1:
    <<: *node
    build:
      context: ../..
      dockerfile: contrib/docker/Dockerfile
    hostname: gw-1
    volumes: [gw-1:/var/lib/mqraft]
  gw-2:
    <<: *node
    hostname: gw-2
    volumes: [gw-2:/var/lib/mqraft]
  gw-3:
    <<: *node
    hostname: gw-3
    volumes: [gw-3:/var/lib/mqraft]

volumes:
  gw-1:
  gw-2:
  gw-3:
