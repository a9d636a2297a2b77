production:
  # The folder under `files`: every server has it, and it is backed up.
  attachments_storage_path: /var/lib/app-redmine/attachments
