# Save as .github/workflows/production.yml in a second, private repository, beside a copy of the script `pipeline`.
# Only those who may have root on the cluster get access to it. It has the secrets and the production runner.
name: production

on:
  workflow_dispatch:
    inputs:
      step:
        type: choice
        options: [plan, apply]
      commit:
        description: The full hash of a commit that you have reviewed
        required: true

permissions:
  contents: read

concurrency: production

jobs:
  production:
    runs-on: [self-hosted, holdfast-production]
    env:
      STEP: ${{ inputs.step }}
      COMMIT: ${{ inputs.commit }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/checkout@v4
        with:
          repository: ${{ vars.CLUSTER_REPOSITORY }}
          ssh-key: ${{ secrets.CLUSTER_DEPLOY_KEY }}
          ref: ${{ inputs.commit }}
          path: cluster
          persist-credentials: false
      # A branch or a tag could have moved since the review.
      - run: test "$(git -C cluster rev-parse HEAD)" = "$COMMIT"
      # This repository's copy of the script runs, not the commit's.
      - run: ../pipeline "$STEP"
        working-directory: cluster
        env:
          HOLDFAST_RECOVERY_KEY: ${{ secrets.HOLDFAST_RECOVERY_KEY }}
          HOLDFAST_HOST_KEYS: ${{ vars.HOLDFAST_HOST_KEYS }}
          HOLDFAST_SSH_KEY: ${{ secrets.HOLDFAST_SSH_KEY }}
          HOLDFAST_SECRET_FILES: ${{ secrets.HOLDFAST_SECRET_FILES }}
      - if: inputs.step == 'plan'
        run: cat cluster/pipeline-reports/plan.md >>"$GITHUB_STEP_SUMMARY"
