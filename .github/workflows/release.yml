name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]
  # A manual run builds and tests everything, but publishes nothing, even on a tag.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - name: Check that Cargo.toml, package.json, the gemspec and the tag have one version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          grep -qxF "  \"version\": \"$version\"," clients/typescript/package.json
          grep -qxF "  spec.version = \"$version\"" clients/rails/vtq-rails.gemspec
          [[ $GITHUB_REF_TYPE != tag || $GITHUB_REF_NAME == "v$version" ]]

  tests:
    needs: version
    uses: ./.github/workflows/ci.yml

  program:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@1.100
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: pip install --requirement .ci/release-requirements.txt
      - run: bash .ci/release program dist
      - if: runner.os == 'Linux'
        run: sudo bash .ci/install-packages base
      # Homebrew has no bottles for Intel.
      - if: runner.os == 'macOS'
        id: postgres
        uses: mamba-org/setup-micromamba@v3
        with:
          environment-name: postgres
          create-args: --override-channels --channel conda-forge postgresql=17
          init-shell: none
      - if: runner.os == 'macOS'
        env:
          PREFIX: ${{ steps.postgres.outputs.environment-path }}
        run: echo "VTQ_PG_BIN=$PREFIX/bin" >>"$GITHUB_ENV"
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
          node-version: 26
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

  # This job replaces the publishing jobs in a manual run. It has no credentials.
  dry-run:
    needs: packages
    if: github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@1.100
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: ${{ runner.temp }}/dist
      - name: PyPI
        run: pipx run twine check --strict "$RUNNER_TEMP"/dist/*.whl
      - name: npm
        run: npm_config_dry_run=true clients/typescript/scripts/publish "$RUNNER_TEMP/dist"
      - name: Packagist, with a local repository
        working-directory: ${{ runner.temp }}
        run: |
          git init --bare laravel.git
          git clone laravel.git laravel-repository
          mkdir laravel-tree
          tar -xzf dist/vtq-laravel-*.tar.gz -C laravel-tree
          "$GITHUB_WORKSPACE/clients/laravel/scripts/publish" laravel-tree laravel-repository dry-run
      - name: crates.io
        run: cargo publish --dry-run --locked -p vtq-connect -p vtq -p vtq-dev -p vtq-web -p vtq-cli

  # Each job that publishes a package needs this one, so a manual run skips them all.
  github:
    needs: [tests, packages, image]
    if: github.event_name == 'push'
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
          docker run --rm --network host --env DATABASE_URL vtq demo --yes
          docker run --rm --workdir /usr/share/doc/vtq --entrypoint head vtq LICENSE-DEPENDENCIES LICENSE-GLIBC
      - name: Build for both platforms
        run: docker buildx build --build-context build=dist/image --platform linux/amd64,linux/arm64 .
      - name: Push
        if: github.event_name == 'push' && vars.IMAGE != ''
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
          node-version: 26
      - run: clients/typescript/scripts/publish dist

  rubygems:
    needs: github
    if: vars.PUBLISH_RUBYGEMS == 'true'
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
      - uses: ruby/setup-ruby@v1
        with:
          ruby-version: "3.4"
      - uses: rubygems/configure-rubygems-credentials@v2.1.0
      - run: clients/rails/scripts/publish dist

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
      - uses: dtolnay/rust-toolchain@1.100
      - uses: rust-lang/crates-io-auth-action@v1
        id: auth
      - run: cargo publish --locked -p vtq-connect -p vtq -p vtq-dev -p vtq-web -p vtq-cli
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.auth.outputs.token }}
