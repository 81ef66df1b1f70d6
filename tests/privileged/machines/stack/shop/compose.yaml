# A web app with PostgreSQL and Redis, behind nginx.
services:
  proxy:
    image: nginx
    ports: ["80:80"]
    configs:
      - source: site
        target: /etc/nginx/conf.d/default.conf
    depends_on: [web]
    deploy:
      replicas: 2

  web:
    image: python
    command: python3 /app/shop.py
    user: nobody
    volumes: ["./app:/app:ro"]
    environment:
      VERSION: ${VERSION:-1}
    secrets: [db_password]
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:8000/health
      interval: 2s
      start_period: 2m
    depends_on:
      db: {condition: service_healthy}
      cache: {condition: service_healthy}
    deploy:
      replicas: 3

  db:
    image: postgres
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
      interval: 2s
      start_period: 2m

  cache:
    image: redis
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 2s
      start_period: 2m

volumes:
  data:

configs:
  site:
    file: ./site.conf

secrets:
  db_password:
    environment: DB_PASSWORD
