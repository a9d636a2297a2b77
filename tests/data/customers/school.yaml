business: a learning platform
software: Moodle
database: MariaDB
traffic: 1.200 users a day
data: 20 GB
uploads: 300 GB
outage: half a day
loss: an hour
staff: one admin
hosting: our own Proxmox
