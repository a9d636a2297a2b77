# An association's own membership application. A day's outage does no harm, so one server will do.
name: association
software: Django
database: PostgreSQL
staff: a volunteer
hosting: VPS
budget: 30 EUR a month
business: association
traffic: 800 visits a day
peak: 20 times
data: 1 GB
uploads: 5 GB
outage: 1 day
loss: an hour
