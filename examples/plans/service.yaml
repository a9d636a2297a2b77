# Software that 3,000 customers work with all day, in the same hours.
business: service
traffic: 3000 visits a day
peak: 1.5
data: 200 GB
data_growth: 100 GB a year
outage: 20 minutes
servers: 5
page_ms: 50
