# A server with a volume, and a service that shares no network with it.
services:
  web:
    image: sextant.local/hello:1
    pull_policy: never
    entrypoint: [httpd, -f, -p, "8080", -h, /data]
    user: "0"
    ports: ["8080:8080"]
    volumes: ["data:/data"]
    restart: always
    stop_grace_period: 1s
  stranger:
    image: sextant.local/hello:1
    pull_policy: never
    entrypoint: [sleep, infinity]
    networks: [apart]
    restart: always
    stop_grace_period: 1s
networks:
  apart: {}
volumes:
  data: {}
