# A new Redmine lets anybody in as admin, with the password admin.
admin = User.find_by_login("admin")
admin.update!(password: ENV.fetch("ADMIN_PASSWORD"), must_change_passwd: false) if admin&.check_password?("admin")
