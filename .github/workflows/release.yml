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
      - uses: actions/checkout@v4
      - name: Check that the tag matches Cargo.toml and package.json
        run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -qxF "  \"version\": \"${GITHUB_REF_NAME#v}\"," clients/typescript/package.json

  program:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.13"
      - run: pip install --requirement .ci/release-requirements.txt
      - run: bash .ci/release program dist
      - uses: actions/upload-artifact@v4
        with:
          name: program-${{ matrix.runner }}
          path: dist

  packages:
    needs: program
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.13"
      - uses: actions/download-artifact@v4
        with:
          pattern: program-*
          path: dist
          merge-multiple: true
      - run: pip install --requirement .ci/release-requirements.txt
      - run: bash .ci/release packages dist
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: dist

  github:
    needs: packages
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes --prerelease="$IS_PRERELEASE" ./*.tar.gz ./*.whl ./*.tgz SHA256SUMS

  image:
    needs: packages
    runs-on: ubuntu-latest
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: dist
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - name: Build and push
        env:
          # The repository variable IMAGE is the image's full name, including its registry.
          IMAGE: ${{ vars.IMAGE }}
          PASSWORD: ${{ secrets.IMAGE_PASSWORD || github.token }}
          USERNAME: ${{ vars.IMAGE_USERNAME || github.actor }}
        run: |
          tag="${IMAGE:?set the repository variable IMAGE}:${GITHUB_REF_NAME#v}"
          build=(docker buildx build --build-context build=dist/image --tag "$tag")
          "${build[@]}" --load .
          docker run --rm "$tag" --version
          docker run --rm --workdir /usr/share/doc/vtq --entrypoint head "$tag" LICENSE-DEPENDENCIES LICENSE-GLIBC
          docker login --username "$USERNAME" --password-stdin "${IMAGE%%/*}" <<<"$PASSWORD"
          "${build[@]}" --platform linux/amd64,linux/arm64 --push .

  # The owner switches on each of these jobs with a repository variable. CONTRIBUTING.md has the steps.
  pypi:
    needs: github
    if: vars.PUBLISH_PYPI == 'true'
    runs-on: ubuntu-latest
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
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
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: dist
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - run: clients/typescript/scripts/publish dist

  crates:
    needs: github
    if: vars.PUBLISH_CRATES == 'true'
    runs-on: ubuntu-latest
    environment: release
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v4
      - uses: rust-lang/crates-io-auth-action@v1
        id: auth
      - run: cargo publish --locked -p vtq-connect -p vtq -p vtq-dev -p vtq-web -p vtq-cli
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.auth.outputs.token }}
