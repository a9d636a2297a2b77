self-hosted-runner:
  labels: [holdfast-lab]
