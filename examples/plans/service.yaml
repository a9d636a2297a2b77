# Software that customers work with all day, in the same hours.
business: service
software: Node.js
database: PostgreSQL
traffic: 50 requests a second
growth: 50 %
data: 200 GB
data_growth: 100 GB a year
uploads: none
outage: 1 minute
downtime: 99.95 %
staff: a team on call
hosting: AWS
servers: 5
page_ms: 50
