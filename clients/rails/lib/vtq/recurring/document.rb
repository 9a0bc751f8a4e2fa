# frozen_string_literal: true

module Vtq
  module Recurring
    # The part of recurring.yml that applies to one environment: its section, or else the top level.
    #
    # A migration removes the schedule of an entry that it does not find, so a misplaced entry must not go unnoticed.
    class Document
      # @param file [Pathname]
      # @param environment [String]
      # @raise [Error] if the structure is wrong
      def initialize(file, environment)
        @file = file
        @environment = environment.to_sym
        @top = mapping(ActiveSupport::ConfigurationFile.parse(file))
        @section = mapping(@top[@environment] || @top)
        check_spelling unless @top.key?(@environment)
        # Any section counts, so that a developer sees the error before a deployment does.
        load_fugit if @top.values.any?(&:present?)
      end

      # @return [Array<Entry>]
      def entries
        @section.filter_map { |key, options| Entry.new(key.to_s, options) if Entry.entry?(options) }
      end

      # @return [Array<String>]
      def warnings
        outside = @top.except(*@section.keys).select { |_, options| Entry.entry?(options) && options.many? }
        outside.keys.map { |key| "#{key} in #{@file} does not run, because it is outside the section #{@environment}" }
      end

      private

      def mapping(value)
        result = value.deep_symbolize_keys if value.is_a?(Hash)
        return result if result && !Entry.entry?(result)

        raise Error, "#{@file} has #{value.inspect.truncate(80)}, but must map names to entries: check its indentation"
      end

      def check_spelling
        names = @top.reject { |_, options| Entry.entry?(options) }.keys
        unknown = names.reject { |name| Rails.root.join("config/environments/#{name}.rb").exist? }
        typo = unknown.find { |name| DidYouMean::Levenshtein.distance(name.to_s, @environment.to_s) <= 2 }
        raise Error, "#{@file} has the section #{typo}, but the environment is named #{@environment}" if typo
      end

      def load_fugit
        require "fugit"
      rescue LoadError
        raise Error, "#{@file} needs the gem fugit to parse its schedules: run bundle add fugit"
      end
    end
  end
end
