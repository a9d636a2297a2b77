# Save as .gitlab-ci.yml. Both runners are your own, use the shell executor, and have Holdfast installed.
# Whoever can push a branch can change this file. Only the settings keep a branch from production: mark the secret
# variables and the production runner as protected.
stages: [lab, plan, apply]

workflow:
  rules:
    # Code from a fork must not run on your machines.
    - if: $CI_MERGE_REQUEST_SOURCE_PROJECT_ID == $CI_PROJECT_ID
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH

lab:
  stage: lab
  tags: [holdfast-lab]
  timeout: 40m
  resource_group: lab
  rules:
    - if: $CI_MERGE_REQUEST_IID
  variables:
    GIT_DEPTH: "0"
  script:
    - ./pipeline check
    - sudo --preserve-env ./pipeline lab "$CI_MERGE_REQUEST_DIFF_BASE_SHA"
  artifacts:
    when: always
    paths: [pipeline-reports/]
    reports:
      junit: pipeline-reports/junit.xml

plan:
  stage: plan
  tags: [holdfast-production]
  environment: {name: production, action: prepare}
  dependencies: []
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  script:
    - ./pipeline plan
  artifacts:
    paths: [pipeline-reports/plan.md]

apply:
  stage: apply
  tags: [holdfast-production]
  environment: production
  resource_group: production
  dependencies: []
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
      # Read the plan first. Only those who may merge can start this job.
      when: manual
  script:
    - ./pipeline apply
