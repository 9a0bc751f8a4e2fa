# PostgreSQL and a worker, to try vtq on:
#
#   docker compose up --build
#   docker compose run --rm worker send hello '{"n": 1}'
#   docker compose run --rm worker queues
#
# The password is for this private network only: the database publishes no port.

x-vtq: &vtq
  image: vtq:local
  # The image exists only locally.
  pull_policy: never
  environment:
    DATABASE_URL: postgres://app:app@db:5432/app

services:
  db:
    image: postgres:18-alpine
    environment:
      # A role named vtq would create its tables in the schema vtq.
      POSTGRES_USER: app
      POSTGRES_PASSWORD: app
    # From version 18 on, the image keeps its data in a folder per version below this one.
    volumes: ["db:/var/lib/postgresql"]
    healthcheck:
      # Over TCP: while the image initialises, its server answers on the socket alone and restarts afterwards.
      test: ["CMD", "pg_isready", "-h", "127.0.0.1", "-U", "app"]
      interval: 1s
      timeout: 3s
      retries: 60

  migrate:
    <<: *vtq
    # Only this service builds the image. Concurrent builds of one tag can fail with "already exists".
    build: .
    command: ["migrate"]
    depends_on:
      db: { condition: service_healthy }

  # Done once, it changes nothing the next time.
  queue:
    <<: *vtq
    command: ["queue", "create", "hello"]
    depends_on:
      migrate: { condition: service_completed_successfully }

  worker:
    <<: *vtq
    # `cat` is a handler that takes any message: it reads the body and exits with 0.
    command: ["start", "--queues", "hello: 5", "--exec", "cat"]
    depends_on:
      migrate: { condition: service_completed_successfully }
      queue: { condition: service_completed_successfully }
    # An init as process 1 reaps what a handler's command leaves behind.
    init: true
    restart: unless-stopped
    # Longer than the worker's drain timeout and grace period, after which it releases unfinished jobs.
    stop_grace_period: 45s

volumes:
  db:
