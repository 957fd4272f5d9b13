# Runs `bin/rails test` as the manual says, twice, in an empty folder. The real database must keep its row.

require "fileutils"

URL = ENV.delete("DATABASE_URL").sub(/\Amysql:/, "mysql2:")
FILES = {
  "bin/rails" => <<~RUBY,
    APP_PATH = File.expand_path("../config/application", __dir__)
    require "pathname"
    require "rails/commands"
  RUBY
  "Rakefile" => <<~RUBY,
    require_relative "config/application"
    Rails.application.load_tasks
  RUBY
  "config.ru" => "",
  "config/application.rb" => <<~RUBY,
    require "rails"
    require "active_record/railtie"
    require "rails/test_unit/railtie"

    class Blog < Rails::Application
      config.load_defaults 6.1
      config.eager_load = false
      config.active_record.maintain_test_schema = false
    end
  RUBY
  "config/environment.rb" => <<~RUBY,
    require_relative "application"
    Rails.application.initialize!
  RUBY
  "config/database.yml" => <<~YAML,
    development: {url: "#{URL}"}
    test: {url: "#{URL.sub(%r{/(\w+)\z}, '/test_\1')}"}
  YAML
  "app/models/post.rb" => "class Post < ActiveRecord::Base; end",
  "db/migrate/1_create_posts.rb" => <<~RUBY,
    class CreatePosts < ActiveRecord::Migration[6.1]
      def change = create_table(:posts) { |table| table.string :title }
    end
  RUBY
  "test/fixtures/posts.yml" => "{one: {title: One}, two: {title: Two}}",
  "test/post_test.rb" => <<~RUBY,
    require_relative "../config/environment"
    require "rails/test_help"

    class PostTest < ActiveSupport::TestCase
      parallelize(workers: :number_of_processors)
      fixtures :all

      test "begins with the fixtures" do
        10.times { Post.create! }
        assert_equal [12, "One"], [Post.count, posts(:one).title]
      end
    end
  RUBY
}

def rails(*arguments, **environment)
  system(environment.transform_keys(&:to_s), "ruby", "bin/rails", *arguments, exception: true)
end

FILES.each do |path, text|
  FileUtils.mkdir_p(File.dirname(path))
  File.write(path, text)
end

rails "db:migrate"
rails "runner", "Post.create!"
2.times do
  rails "db:migrate", RAILS_ENV: "test"
  rails "test", PARALLEL_WORKERS: "1"
end
rails "runner", "puts \"result: \#{Post.count}\""
