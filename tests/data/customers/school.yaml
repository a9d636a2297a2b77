software: [Moodle, Nextcloud]
database: PostgreSQL
staff: one admin
hosting: Proxmox
existing: 1
budget: 250
business: e-learning
traffic: 1.200 students a day
peak: 300 concurrent users
data: 20 GB
uploads: 2 TB
outage: 1-2 hours
