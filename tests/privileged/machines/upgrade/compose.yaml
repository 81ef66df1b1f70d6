name: shop
x-server: &server
  image: perl:1
  command: [perl, /server.pl]
  configs: [{source: server, target: /server.pl}]
services:
  web:
    <<: *server
    environment: {ORDERS: /dev/null}
    ports: ["8000:8080"]
    deploy: {replicas: 3, update_config: {monitor: 1s}}
  db:
    <<: *server
    environment: {ORDERS: /data/orders}
    ports: ["8001:8080"]
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 1s}}
configs:
  server: {file: server.pl}
volumes:
  data: {x-mesos: {size: 10M}}
