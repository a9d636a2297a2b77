# Software that customers work with all day. Workers make its reports in the background.
name: service
software: Django
database: PostgreSQL
staff: a team on call
hosting: AWS
business: service
extras: queue, cache, mail
traffic: 500 users at once
growth: 50 %
data: 50 GB
data_growth: 2 GB a month
uploads: none
outage: 1 minute
downtime: 99.95 %
