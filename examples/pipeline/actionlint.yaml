# Save as .github/actionlint.yaml, if you check workflows with actionlint.
self-hosted-runner:
  labels: [holdfast-lab, holdfast-production]
