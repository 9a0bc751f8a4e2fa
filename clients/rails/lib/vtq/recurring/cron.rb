# frozen_string_literal: true

module Vtq
  module Recurring
    # Converts a schedule of Fugit, such as "every day at 9am", to a cron expression of vtq.
    class Cron
      # Fugit's modulo, conjunction and random values.
      EXTENSIONS = /[%&~]/
      # An interval of vtq, which Fugit does not know. The database validates it.
      EVERY = /\A\s*@every/i
      INTERVAL = /\bevery\s+(\d+)\s*(mon|s|m|h|d)/i
      # The number of units after which a cron field starts again. Months differ in length, so no number of days fits.
      CYCLES = { "s" => 60, "m" => 60, "h" => 24, "d" => 1, "mon" => 12 }.freeze

      # @return [String]
      attr_reader :expression

      # @param text [String]
      # @raise [Error] if vtq cannot run at the same times as Fugit
      def initialize(text)
        @text = text.to_s
        reject("vtq does not support #{@text[EXTENSIONS]} in a schedule") if EXTENSIONS.match?(@text)
        @parsed = parse unless EVERY.match?(@text)
        @expression = @parsed ? translate : @text
      end

      # @return [String] an IANA name
      def timezone
        return "UTC" unless @parsed

        (@parsed.timezone || Time.find_zone!(Rails.configuration.time_zone).tzinfo).name
      end

      # @return [String, nil]
      def warning
        return unless @parsed

        count, unit = INTERVAL.match(@text)&.captures
        return if count.to_i.zero? || (CYCLES.fetch(unit.downcase) % count.to_i).zero?

        "#{@text.inspect} does not keep that interval. As in Solid Queue, it means the cron expression #{expression}"
      end

      private

      def parse
        parsed = Fugit.parse(@text, multi: :fail)
        parsed.is_a?(Fugit::Cron) ? parsed : reject('must be a cron expression, or a phrase such as "every day at 9am"')
      rescue ArgumentError, ZeroDivisionError => e
        reject("must be equivalent to one cron expression: #{e.message}")
      end

      def translate
        fields = @parsed.to_cron_s.split
        fields.pop if @parsed.timezone
        # Some versions of Fugit print "the second Friday" as a list of two days.
        fields[-1] = @parsed.weekdays.map { |day| day.compact.join("#") }.join(",") if @parsed.weekdays
        translated = fields.join(" ").gsub(/-1\b/, "L")
        reject("vtq can count only the last day or weekday from the end of a month") if translated.include?("-")
        translated
      end

      def reject(rule)
        raise Error, "schedule is #{@text.inspect}, but #{rule}"
      end
    end
  end
end
