software: WordPress
staff: a volunteer
budget: 20 euros
business: club
traffic: 3k visitors a month
growth: not much
data: 200 MB
uploads: 2 GB
outage: up to a day is fine
