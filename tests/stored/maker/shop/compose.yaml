# Uses most of the keys in docs/compose-reference.md. The image has no programs, so each service mounts the machine's /usr.
name: shop
x-base: &base
  image: base:1
  stop_grace_period: 1s
x-usr: &usr /usr:/usr:ro

services:
  db:
    <<: *base
    command: [sh, -c, "echo 42 orders > /data/orders; exec sleep 1000"]
    volumes: [*usr, "data:/data", /scratch]
    networks: {back: {aliases: [database]}}
    hostname: db.internal
    container_name: shop-db
    secrets: [{source: password, target: db-password}]
    healthcheck: {test: [CMD-SHELL, test -e /data/orders], interval: 1s, timeout: 5s, retries: 4, start_period: 10s}
    restart: always
    cpus: 0.5
    mem_limit: 256M
    mem_reservation: 64M
    deploy:
      update_config: {monitor: 1s, failure_action: pause}
    x-mesos: {at_most_once: true}

  migrate:
    <<: *base
    command: echo migrated
    volumes: [*usr]
    networks: [back]
    depends_on: {db: {condition: service_healthy}}
    deploy: {mode: replicated-job}

  web:
    <<: *base
    pull_policy: missing
    entrypoint: [sh, -c]
    command: ["${WEB_COMMAND:-exec sleep 1000}"]
    init: true
    tty: true
    working_dir: /etc
    user: "1000:1000"
    group_add: ["2000"]
    cap_drop: [NET_RAW]
    cap_add: [NET_BIND_SERVICE]
    read_only: true
    security_opt: [no-new-privileges]
    sysctls: {net.ipv4.ip_unprivileged_port_start: 0}
    shm_size: 32M
    ulimits: {nofile: {soft: 1024, hard: 2048}}
    stop_signal: SIGINT
    labels: {tier: front}
    environment: {VERSION: "${VERSION}", GREETING: grüß dich}
    env_file: [{path: web.env, required: true}]
    extra_hosts: ["mail:192.0.2.7"]
    links: ["db:store"]
    networks: [front, back]
    ports:
      - {name: http, target: 80, published: 16800}
      - {target: 53, published: 16853, protocol: udp}
      - {target: 81, published: 16801, host_ip: 127.0.0.1}
      - "82"
    volumes:
      - *usr
      - ./site:/site:ro
      - {type: tmpfs, target: /cache, tmpfs: {mode: 0o1777}}
    configs: [{source: motd, target: /motd, mode: 0o440}]
    secrets: [api-key]
    healthcheck: {test: [CMD, "true"], interval: 1s}
    depends_on:
      migrate: {condition: service_completed_successfully}
      db: {condition: service_started, required: false}
    deploy:
      replicas: 2
      resources:
        limits: {cpus: "1", memory: 128M}
        reservations: {cpus: "0.2", memory: 32M}
      placement:
        constraints: [node.labels.rack == r1, node.hostname != m9]
        preferences: [{spread: node.labels.rack}]
        max_replicas_per_node: 4
      restart_policy: {condition: any, delay: 1s}
      update_config: {order: start-first, parallelism: 2, monitor: 1s, delay: 1s, failure_action: rollback}
    x-mesos:
      canaries: 1
      auto_promote: true
      deadline: 20s
      shutdown_delay: 0s
      secret_env: {API_KEY: api-key}
      pull_secret: registry

  monitor:
    <<: *base
    command: sleep 1000
    network_mode: host
    volumes: [*usr, {type: volume, source: metrics, target: /metrics, volume: {nocopy: true, subpath: today}}]
    healthcheck: {disable: true}
    deploy:
      update_config: {monitor: 1s, failure_action: continue}

  everywhere:
    command: sleep 1000
    deploy:
      mode: global
      update_config: {monitor: 1s}

  train:
    <<: *base
    command: sleep 1000
    volumes: [*usr]
    gpus: 1
    scale: 0

  vacuum:
    <<: *base
    command: echo vacuumed
    volumes: [*usr]
    x-mesos: {schedule: "30 3 * * MON-FRI", time_zone: Europe/Berlin}

networks:
  front:
  back: {internal: true}
volumes:
  data: {x-mesos: {size: 10M}}
  metrics: {name: shop-metrics}
configs:
  motd: {content: welcome}
secrets:
  password: {environment: DB_PASSWORD}
  api-key: {external: true}
  registry: {external: true}
