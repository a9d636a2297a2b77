# An online shop. Two people look after it.
business: shop
software: Django
database: PostgreSQL
traffic: 1,200 orders a day
peak: 3 times
data: 60 GB
uploads: 40 GB
outage: 1 minute
staff: two administrators
hosting: own servers
budget: 800 EUR a month
servers: 4
