# The jobs for Sidekiq, and their producer. Every tenth job is delayed, and every tenth fails once.

require "sidekiq"

FOLDER = ENV.fetch("JOBS")
Redis.silence_deprecations = true
Sidekiq.options[:poll_interval_average] = 0.5

def record(name, number)
  File.write(File.join(FOLDER, name), "#{number}\n", mode: "a")
end

class Job
  include Sidekiq::Job
  sidekiq_retry_in { 1 }

  def perform(number)
    if (number % 10).zero? && !File.exist?(File.join(FOLDER, "failed-#{number}"))
      record("failed-#{number}", number)
      raise "the first attempt fails"
    end
    record("done", number)
  end
end

if ARGV.first == "fill"
  Integer(ARGV.last).times { |number| Job.perform_async(10 * number + 1) }
elsif ARGV == ["produce"]
  0.step do |number|
    break if File.exist?(File.join(FOLDER, "end"))

    begin
      number % 10 == 5 ? Job.perform_in(1, number) : Job.perform_async(number)
      record("acknowledged", number)
    rescue Redis::BaseConnectionError => error
      puts "#{number} #{error}"
    end
    # Paces the jobs, so that the workers often wait.
    sleep 0.02
  end
end
