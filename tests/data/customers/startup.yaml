software: Node API
staff: me
hosting: AWS
budget: 80
business: web application
extras: queue, Elasticsearch
uploads: none
notes: data must stay in the EU
