name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/ci.yml
    with:
      all: true

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # The packages need the glibc of this image at most. See docs/install.md before changing it.
    container:
      image: rust:1-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v7
      - name: Check that the tag names the version
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid --package mesos | sed 's/.*[#@]//')"
      - run: apt-get update
      - run: apt-get install -y build-essential rpm
      - run: cargo xtask release
      - name: Run the static binary and the package
        run: |
          "target/packages/mesos-${GITHUB_REF_NAME#v}-linux-$(uname -m)" pi
          apt-get install -y ./target/packages/*.deb
          mesos pi
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/packages
          if-no-files-found: error

  publish:
    needs: [checks, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      # Each artifact gets its own directory, provided that there are several.
      - uses: actions/download-artifact@v8
      - name: Merge and verify the checksums
        run: |
          cat ./*/SHA256SUMS >SHA256SUMS
          mv ./*/mesos* .
          sha256sum --check SHA256SUMS
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" mesos* SHA256SUMS --verify-tag --prerelease=${{ contains(github.ref_name, '-') }} \
            --notes "See [the changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
