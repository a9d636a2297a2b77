# Save as .github/workflows/cluster.yml. The runner is your own, and has Holdfast installed.
# Whoever can push a branch can change this file. So this repository has no secrets, and no runner that reaches
# production: see github-production.yml.
name: cluster

on:
  pull_request:

permissions:
  contents: read

jobs:
  lab:
    # Code from a fork must not run on your machines.
    if: github.event.pull_request.head.repo.full_name == github.repository
    runs-on: [self-hosted, holdfast-lab]
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 2
          persist-credentials: false
      - run: ./pipeline check
      # The checkout is the result of the merge, so its first parent is the target branch.
      - run: sudo --preserve-env ./pipeline lab HEAD^
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: drills
          path: pipeline-reports/
