# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
{
 "templates": [
  "/etc/prometheus/words.tmpl"
 ],
 "route": {
  "receiver": "people",
  "group_by": [
   "alertname"
  ],
  "group_wait": "10s",
  "group_interval": "30s",
  "repeat_interval": "24h",
  "routes": [
   {
    "matchers": [
     "alertname=\"Heartbeat\""
    ],
    "receiver": "heartbeat",
    "group_wait": "0s",
    "group_interval": "30s",
    "repeat_interval": "40s"
   },
   {
    "matchers": [
     "alertname=\"HostDiedLately\""
    ],
    "receiver": "nobody"
   }
  ]
 },
 "inhibit_rules": [
  {
   "source_matchers": [
    "alertname=\"HostDown\""
   ],
   "target_matchers": [
    "alertname!=\"HostDown\""
   ],
   "equal": [
    "host"
   ]
  },
  {
   "source_matchers": [
    "alertname=\"HostDiedLately\""
   ],
   "target_matchers": [
    "follows=\"true\""
   ]
  }
 ],
 "receivers": [
  {
   "name": "people"
  },
  {
   "name": "heartbeat"
  },
  {
   "name": "nobody"
  }
 ]
}
