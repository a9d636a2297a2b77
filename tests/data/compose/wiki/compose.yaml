# Written for the tests, in the style of makers' files.
x-wiki: &wiki
  image: example/wiki:${WIKI_VERSION:-1.10}
  restart: unless-stopped
  env_file: wiki.env
  environment:
    DATABASE_URL: postgresql+psycopg://wiki:${DB_PASSWORD:?}@db/wiki?connect_timeout=5
    DB_TYPE: postgres
    QUEUE_HOST: redis
    SEARCH_URL: http://search:7700/indexes
    SEARCH_KEY: ${SEARCH_KEY}
    SITE_URL: http://localhost:8080/
  volumes:
    - uploads:/srv/uploads
    - ./wiki.ini:/etc/wiki/wiki.ini:ro
    - /etc/localtime:/etc/localtime:ro
  depends_on:
    migrate: {condition: service_completed_successfully}

services:
  wiki:
    <<: *wiki
    ports: ["127.0.0.1:8080:80", "2222:22"]
    tmpfs: /tmp
    cap_add: [NET_ADMIN]
    deploy: {resources: {limits: {memory: 1.5G, cpus: 2}}}
    healthcheck: {test: [CMD, curl, -f, "http://localhost/ready"]}
  jobs:
    <<: *wiki
    command: [wiki, work, --queues, "mail, index"]
  migrate:
    <<: *wiki
    depends_on: [db]
    command: wiki migrate
  search:
    image: registry.example.org/search:1.5
    command: --no-analytics
    environment:
      - discovery.type=single
      - MASTER_KEY=${SEARCH_KEY}
    volumes:
      - {type: volume, source: index, target: /index}
  db:
    image: pgvector/pgvector:pg16
    environment: {POSTGRES_USER: wiki, POSTGRES_PASSWORD: "${DB_PASSWORD}"}
    volumes: ["database:/var/lib/postgresql/data"]
  redis:
    image: redis:7-alpine
  proxy:
    image: caddy:2
    ports: ["443:443"]
  debugger:
    image: example/debugger
    profiles: [debug]

volumes: {uploads: null, index: null, database: null}
