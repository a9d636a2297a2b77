business: API for a phone app
software: Node.js
database: Postgres
traffic: 500 requests/s
growth: x10
data: 50 GB
data_growth: 500 GB a year
uploads: none
outage: 1 minute
staff: 4 developers
hosting: AWS
