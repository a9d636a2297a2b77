software: Rails
database: Postgres
staff: team on call
hosting: cloud
business: API
extras: Sidekiq, Redis
traffic: 3,000 requests a second at the weekend
peak: the same
growth: x3 in half a year
data: 200 GB
uploads: none
page_ms: 30
