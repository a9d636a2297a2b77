# All of them each week. A share each night (MINUTES) would need the right to commit which ones have run.
name: long tests

on:
  schedule:
    - cron: "17 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test-long:
    runs-on: [self-hosted, holdfast-lab]
    timeout-minutes: 1380
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests install earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - run: make test-long
      - if: always()
        uses: actions/upload-artifact@v6
        with:
          name: results
          path: |
            scripts/long_tests.tsv
            scripts/soak/record.toml
      - if: always()
        run: make clean
