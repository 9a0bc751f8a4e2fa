# Test fixtures and the benchmarks' peers are left out, because tests and published results depend on their versions.
version: 2
updates:
  - package-ecosystem: cargo
    directories: [/, /examples/axum]
    schedule: { interval: monthly }
    groups:
      cargo: { patterns: ["*"] }
  - package-ecosystem: npm
    directories: [/clients/typescript, /examples/nestjs]
    schedule: { interval: monthly }
    versioning-strategy: increase-if-necessary
    groups:
      npm: { patterns: ["*"] }
  - package-ecosystem: pip
    directories: [/.ci, /clients/python]
    schedule: { interval: monthly }
    versioning-strategy: increase-if-necessary
    groups:
      pip: { patterns: ["*"] }
    exclude-paths: ["tests/**", "clients/python/tests/**"]
  - package-ecosystem: bundler
    directories: [/clients/rails]
    schedule: { interval: monthly }
    versioning-strategy: increase-if-necessary
    groups:
      bundler: { patterns: ["*"] }
  - package-ecosystem: composer
    directories: [/clients/laravel]
    schedule: { interval: monthly }
    versioning-strategy: widen
    groups:
      composer: { patterns: ["*"] }
  - package-ecosystem: docker
    directories: [/]
    schedule: { interval: monthly }
    groups:
      docker: { patterns: ["*"] }
  - package-ecosystem: docker-compose
    directories: [/]
    schedule: { interval: monthly }
    groups:
      docker-compose: { patterns: ["*"] }
  - package-ecosystem: github-actions
    directories: [/]
    schedule: { interval: monthly }
    groups:
      github-actions: { patterns: ["*"] }
    ignore:
      # Its tag selects the version of Rust.
      - dependency-name: dtolnay/rust-toolchain
