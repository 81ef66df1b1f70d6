name: Advisories

on:
  push:
    branches: [main]
  pull_request:
  # An advisory can appear without a change to this repository.
  schedule:
    - cron: '17 5 * * 1'

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          # The action's own cargo is older than this workspace requires.
          rust-version: stable
          command: check advisories
