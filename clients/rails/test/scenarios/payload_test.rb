# frozen_string_literal: true

# Minitest seeds the random numbers, and prints the seed.
class PayloadTest < Minitest::Test
  TEXTS = ["", "a", "b", "aa", "é", "a\0b", "\\u0000", "\t\n", "_vtq_json", "_vtq_order"].freeze
  SCALARS = [nil, true, false, 0, 2**70, 1.0, -0.0, 1e14, 1e15, 1e20, 5e-324, Float::NAN, Float::INFINITY].freeze

  def test_random_values_survive_jsonb
    500.times do
      value = random_value(3)
      text = JSON.generate(Vtq::Payload.encode(value))

      stored = Note.with_connection { |connection| connection.select_value("SELECT $1::jsonb::text", nil, [text]) }

      assert_equal value.inspect, Vtq::Payload.decode(JSON.parse(stored)).inspect
    end
  end

  private

  def random_value(depth)
    case rand(depth.zero? ? 2 : 5)
    when 0 then (TEXTS + SCALARS).sample
    when 1 then rand * (10.0**rand(-30..30))
    when 2 then Array.new(rand(4)) { random_value(depth - 1) }
    else TEXTS.sample(rand(4)).index_with { random_value(depth - 1) }
    end
  end
end
