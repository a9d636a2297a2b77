# Save as .github/workflows/cluster.yml. Both runners are your own, and have Holdfast installed.
name: cluster

on:
  pull_request:
  push:
    branches: [main]
  # Makes a new plan, when the saved one no longer fits.
  workflow_dispatch:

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

  plan:
    needs: lab
    if: ${{ !cancelled() && (needs.lab.result == 'success' || github.event_name == 'workflow_dispatch') }}
    runs-on: [self-hosted, holdfast-production]
    environment: production
    permissions:
      contents: write
      pull-requests: write
    steps:
      - uses: actions/checkout@v4
      - run: ./pipeline plan
        env:
          HOLDFAST_RECOVERY_KEY: ${{ secrets.HOLDFAST_RECOVERY_KEY }}
          HOLDFAST_HOST_KEYS: ${{ vars.HOLDFAST_HOST_KEYS }}
          HOLDFAST_SSH_KEY: ${{ secrets.HOLDFAST_SSH_KEY }}
          HOLDFAST_SECRET_FILES: ${{ secrets.HOLDFAST_SECRET_FILES }}
      - run: cat pipeline-reports/plan.md >>"$GITHUB_STEP_SUMMARY"
      # A comment has a size limit; the summary above has the whole plan.
      - if: github.event_name == 'pull_request'
        run: head -c 60000 pipeline-reports/plan.md | gh pr comment "$NUMBER" --body-file -
        env:
          GH_TOKEN: ${{ github.token }}
          NUMBER: ${{ github.event.number }}

  apply:
    if: github.event_name == 'push'
    runs-on: [self-hosted, holdfast-production]
    environment: production
    concurrency: production
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - run: ./pipeline apply
        env:
          HOLDFAST_RECOVERY_KEY: ${{ secrets.HOLDFAST_RECOVERY_KEY }}
          HOLDFAST_HOST_KEYS: ${{ vars.HOLDFAST_HOST_KEYS }}
          HOLDFAST_SSH_KEY: ${{ secrets.HOLDFAST_SSH_KEY }}
          HOLDFAST_SECRET_FILES: ${{ secrets.HOLDFAST_SECRET_FILES }}
