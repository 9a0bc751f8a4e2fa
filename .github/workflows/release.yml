name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - name: Check that the tag matches Cargo.toml, package.json and the gemspec
        run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -qxF "  \"version\": \"${GITHUB_REF_NAME#v}\"," clients/typescript/package.json
          grep -qxF "  spec.version = \"${GITHUB_REF_NAME#v}\"" clients/rails/vtq-rails.gemspec

  tests:
    needs: version
    uses: ./.github/workflows/ci.yml

  program:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@1.95.0
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: pip install --requirement .ci/release-requirements.txt
      - run: bash .ci/release program dist
      - if: runner.os == 'Linux'
        run: sudo bash .ci/install-packages base
      - if: runner.os == 'macOS'
        run: |
          brew install postgresql@17
          echo "VTQ_PG_BIN=$(brew --prefix postgresql@17)/bin" >>"$GITHUB_ENV"
      - name: Run a job
        timeout-minutes: 5
        run: bash .ci/check-program dist/vtq-v*.tar.gz
      - uses: actions/upload-artifact@v7
        with:
          name: program-${{ matrix.runner }}
          path: dist

  packages:
    needs: program
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - uses: actions/setup-node@v7
        with:
          node-version: 24
      - uses: ruby/setup-ruby@v1
        with:
          ruby-version: "3.4"
      - uses: actions/download-artifact@v8
        with:
          pattern: program-*
          path: dist
          merge-multiple: true
      - run: pip install --requirement .ci/release-requirements.txt
      - run: bash .ci/release packages dist
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: dist

  github:
    needs: [tests, packages, image]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes --prerelease="$IS_PRERELEASE" ./*.tar.gz ./*.whl ./*.tgz ./*.gem SHA256SUMS

  image:
    needs: [tests, packages]
    runs-on: ubuntu-latest
    permissions:
      contents: read
      packages: write
    services:
      postgres:
        image: postgres:18
        env:
          POSTGRES_PASSWORD: postgres
        ports: ["5432:5432"]
        options: --health-cmd "pg_isready --host 127.0.0.1" --health-interval 2s --health-retries 30
    env:
      DATABASE_URL: postgres://postgres:postgres@127.0.0.1:5432/postgres
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: dist
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - name: Build and test
        run: |
          docker buildx build --build-context build=dist/image --tag vtq --load .
          docker run --rm --network host --env DATABASE_URL vtq demo
          docker run --rm --workdir /usr/share/doc/vtq --entrypoint head vtq LICENSE-DEPENDENCIES LICENSE-GLIBC
      - name: Push
        if: vars.IMAGE != ''
        env:
          # The repository variable IMAGE is the image's full name, including its registry.
          IMAGE: ${{ vars.IMAGE }}
          PASSWORD: ${{ secrets.IMAGE_PASSWORD || github.token }}
          USERNAME: ${{ vars.IMAGE_USERNAME || github.actor }}
        run: |
          docker login --username "$USERNAME" --password-stdin "${IMAGE%%/*}" <<<"$PASSWORD"
          docker buildx build --build-context build=dist/image --tag "$IMAGE:${GITHUB_REF_NAME#v}" \
            --platform linux/amd64,linux/arm64 --push .

  # The owner switches on each of these jobs with a repository variable. CONTRIBUTING.md has the steps.
  pypi:
    needs: github
    if: vars.PUBLISH_PYPI == 'true'
    runs-on: ubuntu-latest
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - run: mkdir dist && mv ./*.whl dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          skip-existing: true

  npm:
    needs: github
    if: vars.PUBLISH_NPM == 'true'
    runs-on: ubuntu-latest
    environment: release
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: dist
      - uses: actions/setup-node@v7
        with:
          node-version: 24
      - run: clients/typescript/scripts/publish dist

  rubygems:
    needs: github
    if: vars.PUBLISH_RUBYGEMS == 'true'
    runs-on: ubuntu-latest
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - uses: ruby/setup-ruby@v1
        with:
          ruby-version: "3.4"
      - uses: rubygems/configure-rubygems-credentials@v1.0.0
      # The plain gem is last, so that no application locks it while the gem of its platform is missing.
      - name: Push the gems
        run: |
          for file in ./*-linux.gem ./*-darwin.gem; do
            gem push "$file"
            rm "$file"
          done
          gem push ./*.gem

  # Packagist serves the tags of a separate repository, which has composer.json at its root.
  packagist:
    needs: github
    if: vars.LARAVEL_REPOSITORY != ''
    runs-on: ubuntu-latest
    environment: release
    steps:
      - uses: actions/checkout@v7
      - uses: actions/checkout@v7
        with:
          repository: ${{ vars.LARAVEL_REPOSITORY }}
          path: laravel-repository
          ssh-key: ${{ secrets.LARAVEL_DEPLOY_KEY }}
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: dist
      - run: mkdir laravel-tree && tar -xzf dist/vtq-laravel-*.tar.gz -C laravel-tree
      - run: clients/laravel/scripts/publish laravel-tree laravel-repository "$GITHUB_REF_NAME"

  crates:
    needs: github
    if: vars.PUBLISH_CRATES == 'true'
    runs-on: ubuntu-latest
    environment: release
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@1.95.0
      - uses: rust-lang/crates-io-auth-action@v1
        id: auth
      - run: cargo publish --locked -p vtq-connect -p vtq -p vtq-dev -p vtq-web -p vtq-cli
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.auth.outputs.token }}
